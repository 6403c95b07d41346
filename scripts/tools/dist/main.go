// Command dist packs one platform's programs as release files. It runs at the top of the
// repository: dist VERSION OS/ARCH BIN OUT.
package main

import (
	"archive/tar"
	"archive/zip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing/fstest"
	"time"

	"github.com/klauspost/compress/gzip"
)

// release is one platform of a release.
type release struct {
	version, os, arch string
	bin, out          string
	docs              []string  // by their path in the repository
	time              time.Time // of all files, so that builds are reproducible
}

func main() {
	log.SetFlags(0)
	epoch, err := strconv.ParseInt(os.Getenv("SOURCE_DATE_EPOCH"), 10, 64)
	if err != nil || len(os.Args) != 5 {
		log.Fatal("usage: SOURCE_DATE_EPOCH=SECONDS dist VERSION OS/ARCH BIN OUT")
	}
	r := release{version: os.Args[1], bin: os.Args[3], out: os.Args[4], time: time.Unix(epoch, 0).UTC()}
	if r.docs, err = stageDocs(r.staged("")); err != nil {
		log.Fatal("dist: ", err)
	}
	if err := r.stageNotices(); err != nil {
		log.Fatal("dist: ", err)
	}
	switch r.os, r.arch, _ = strings.Cut(os.Args[2], "/"); r.os {
	case "linux":
		err = errors.Join(r.write("tar.gz", r.tar), r.packages())
	case "windows":
		err = r.write("zip", r.zip)
	default:
		err = r.write("tar.gz", r.tar)
	}
	if err != nil {
		log.Fatal("dist: ", err)
	}
}

func (r release) name() string {
	product := "sheepctl"
	if r.os == "linux" {
		product = "shepherd"
	}
	return strings.Join([]string{product, r.version, r.os, r.arch}, "_")
}

// staged is the path of a document's shipped copy.
func (r release) staged(doc string) string { return filepath.Join(r.bin, "docs", doc) }

func (r release) write(format string, pack func(io.Writer) error) error {
	f, err := os.Create(filepath.Join(r.out, r.name()+"."+format))
	if err != nil {
		return err
	}
	return errors.Join(pack(f), f.Close())
}

// tree is an archive's content, laid out like a built checkout.
func (r release) tree() (fs.FS, error) {
	patterns := map[string]string{r.bin + "/she*": "bin", r.staged(noticesFile): "."}
	for _, doc := range r.docs {
		patterns[r.staged(doc)] = filepath.Dir(doc)
	}
	if r.os == "linux" {
		patterns["scripts/*install"] = "scripts"
		patterns[preinstall] = "cmd/systemd"
		patterns["cmd/systemd/*.service"], patterns["cmd/systemd/*.yaml"] = "cmd/systemd", "cmd/systemd"
	}
	tree := fstest.MapFS{}
	for pattern, dir := range patterns {
		paths, err := filepath.Glob(pattern)
		if len(paths) == 0 {
			return nil, errors.Join(fmt.Errorf("no file matches %s", pattern), err)
		}
		for _, path := range paths {
			file := &fstest.MapFile{Mode: 0o644, ModTime: r.time}
			if dir == "bin" || dir == "scripts" {
				file.Mode = 0o755
			}
			if file.Data, err = os.ReadFile(path); err != nil {
				return nil, err
			}
			tree[filepath.Join(r.name(), dir, filepath.Base(path))] = file
		}
		for dir = filepath.Join(r.name(), dir); dir != "."; dir = filepath.Dir(dir) {
			tree[dir] = &fstest.MapFile{Mode: fs.ModeDir | 0o755, ModTime: r.time}
		}
	}
	return tree, nil
}

func (r release) tar(w io.Writer) error {
	tree, err := r.tree()
	if err != nil {
		return err
	}
	compressed := gzip.NewWriter(w)
	archive := tar.NewWriter(compressed)
	return errors.Join(archive.AddFS(tree), archive.Close(), compressed.Close())
}

func (r release) zip(w io.Writer) error {
	tree, err := r.tree()
	if err != nil {
		return err
	}
	archive := zip.NewWriter(w)
	return errors.Join(archive.AddFS(tree), archive.Close())
}
