package main

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
)

// tree is the project's files at the start of a run. It does not ask git, so a pass also counts
// for uncommitted work, for another checkout and after a rebase.
type tree struct {
	paths  []string // sorted
	stamps map[string]string
	sum    []byte // of all names and contents
}

// readTree reads the current directory.
func readTree() (*tree, error) {
	stamps, err := stampFiles()
	if err != nil {
		return nil, err
	}
	t := &tree{paths: slices.Sorted(maps.Keys(stamps)), stamps: stamps}
	all := sha256.New()
	for _, path := range t.paths {
		content, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		info, err := os.Stat(path)
		if err != nil {
			return nil, err
		}
		executable := info.Mode()&0o100 != 0
		fmt.Fprintln(all, path, executable, sha256.Sum256(content))
	}
	t.sum = all.Sum(nil)
	return t, nil
}

// stampFiles returns a text for each source file that changes when the file is written.
func stampFiles() (map[string]string, error) {
	stamps := map[string]string{}
	err := filepath.WalkDir(".", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case errors.Is(err, fs.ErrNotExist): // it was removed during the walk
		case err != nil:
			return err
		case isSource(path, entry) && entry.Type().IsRegular():
			stamps[path] = stamp(path)
		case !isSource(path, entry) && entry.IsDir():
			return filepath.SkipDir
		}
		return nil
	})
	return stamps, err
}

// isSource leaves out what is built, and loose files at the top, such as the log of this run.
func isSource(path string, entry fs.DirEntry) bool {
	switch {
	case filepath.Dir(path) != ".":
		return entry.Name() != "node_modules"
	case entry.IsDir():
		hidden := path[0] == '.' && !slices.Contains([]string{".", ".ci", ".github"}, path)
		return !hidden && path != "bin" && path != "dist"
	}
	extensions := []string{".go", ".md", ".mod", ".sum", ".work", ".gitattributes", ".gitignore"}
	return path == "Makefile" || slices.Contains(extensions, filepath.Ext(path))
}

// stamp returns the size, mode and time of a file, or "" if there is none or it is a directory.
func stamp(path string) string {
	info, err := os.Stat(path)
	if err != nil || info.IsDir() {
		return ""
	}
	return fmt.Sprint(info.Size(), info.Mode(), info.ModTime().UnixNano())
}

// changed returns a file that was written, added or removed since the tree was read, or "".
func (t *tree) changed() (string, error) {
	now, err := stampFiles()
	if err != nil {
		return "", err
	}
	for _, path := range slices.AppendSeq(slices.Clone(t.paths), maps.Keys(now)) {
		if now[path] != t.stamps[path] {
			return path, nil
		}
	}
	return "", nil
}
