package executor

import (
	"bufio"
	"crypto/sha256"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/agent/volume"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

// A packed tree is a gob stream of entries. Extents follow each one that has content, up to one without data.
type extent struct {
	Offset int64
	Data   []byte
}

const extentSize = 128 << 10

func measure(c *remote.Call, dir string) (bytes int64, err error) {
	if found, err := stat(dir); !found.IsDir {
		return -1, err
	}
	w := walker{inUse: true, visit: func(e entry, _ string, st *unix.Stat_t) error {
		if !e.Leave && e.SameAs == "" {
			bytes += st.Blocks * 512
		}
		return nil
	}}
	err = w.run(c, dir)
	return bytes, err
}

func checkVolume(_ *remote.Call, v remote.Volume) (string, error) {
	meta := metav1.ObjectMeta{Name: v.Name, UID: types.UID(v.UID), Annotations: v.Annotations}
	return volume.CompareWithRecord(v.Dir, &corev1.PersistentVolume{ObjectMeta: meta})
}

func free(dir string) (int64, error) {
	var st unix.Statfs_t
	err := unix.Statfs(dir, &st)
	if parent := filepath.Dir(dir); isMissing(err) && parent != dir {
		return free(parent)
	}
	return int64(st.Bavail) * int64(st.Frsize), os.NewSyscallError("statfs "+dir, err)
}

func openContent(at string) (*os.File, error) {
	return os.OpenFile(at, os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
}

func pack(c *remote.Call, dir string) error {
	out := bufio.NewWriterSize(c.Output, extentSize)
	to := gob.NewEncoder(out)
	buffer := make([]byte, extentSize)
	err := walk(c, dir, func(e entry, at string, _ *unix.Stat_t) (err error) {
		if e.Xattrs, err = readXattrs(at); err != nil {
			return err
		}
		if err := to.Encode(e); err != nil || !e.hasContent() {
			return err
		}
		f, err := openContent(at)
		if err != nil {
			return err
		}
		defer f.Close()
		return packContent(to, f, buffer)
	})
	if err != nil {
		return err
	}
	return out.Flush()
}

// packContent leaves out the holes.
func packContent(to *gob.Encoder, f *os.File, buffer []byte) error {
	for offset := int64(0); ; {
		start, err := f.Seek(offset, unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) {
			return to.Encode(extent{})
		}
		if err != nil {
			return err
		}
		end, err := f.Seek(start, unix.SEEK_HOLE)
		if err != nil {
			return err
		}
		for offset = start; offset < end; {
			data := buffer[:min(end-offset, extentSize)]
			if _, err := f.ReadAt(data, offset); err != nil {
				return err
			}
			if err := to.Encode(extent{offset, data}); err != nil {
				return err
			}
			offset += int64(len(data))
		}
	}
}

func digest(c *remote.Call, dir string) (string, error) {
	hash := sha256.New()
	err := walk(c, dir, func(e entry, at string, _ *unix.Stat_t) error {
		fmt.Fprintf(hash, "%q %o %d %d %d %d %q %q\n", e.Path, e.Mode, e.UID, e.GID, e.Size, e.Device, e.Target, e.SameAs)
		if !e.is(unix.S_IFREG) { // each hard link is read, because some file systems repeat inode numbers
			return nil
		}
		f, err := openContent(at)
		if err != nil {
			return err
		}
		defer f.Close()
		_, err = io.Copy(hash, f)
		return err
	})
	return fmt.Sprintf("%x", hash.Sum(nil)), err
}

func switchDirs(c *remote.Call, r remote.Rename) error {
	if exists(r.To) {
		aside := r.To + ".set-aside-" + timestamp()
		if err := os.Rename(r.To, aside); err != nil {
			return err
		}
		say(c, "an earlier copy of the volume is now in %s", aside)
	}
	if err := os.Rename(r.From, r.To); err != nil {
		return err
	}
	return syncFilesystem(r.To)
}
