package executor

import (
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

// unpacker writes only below its root, whatever the other machine sends.
type unpacker struct {
	call   *remote.Call
	from   *gob.Decoder
	root   *os.Root
	warned map[string]bool // by attribute
}

func unpack(c *remote.Call, dir string) error {
	if err := os.MkdirAll(filepath.Dir(dir), 0o700); err != nil {
		return err
	}
	if err := removePartial(c, dir); err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	u := unpacker{call: c, from: gob.NewDecoder(c.Input), root: root, warned: map[string]bool{}}
	for {
		var e entry
		if err := u.decode(&e); err != nil {
			return fmt.Errorf("%s: %w", dir, err)
		}
		if err := u.add(e); err != nil {
			return fmt.Errorf("%s: %q: %w", dir, e.Path, err)
		}
		if e.Path == "." && e.Leave {
			return syncFilesystem(dir)
		}
	}
}

// removePartial deletes what an interrupted copy has left, unless a file system is mounted there.
func removePartial(c *remote.Call, dir string) error {
	if !exists(dir) {
		return nil
	}
	var parent unix.Stat_t
	if err := unix.Stat(filepath.Dir(dir), &parent); err != nil {
		return os.NewSyscallError("stat "+filepath.Dir(dir), err)
	}
	err := walk(c, dir, func(e entry, _ string, st *unix.Stat_t) error {
		if e.is(unix.S_IFDIR) && st.Dev != parent.Dev {
			return errors.New("a file system is mounted there: unmount it")
		}
		return nil
	})
	if err != nil {
		return err
	}
	return os.RemoveAll(dir)
}

func (u *unpacker) decode(into any) error {
	err := u.from.Decode(into)
	if err == io.EOF || errors.Is(err, io.ErrUnexpectedEOF) {
		return errors.New("the copy is incomplete")
	}
	return err
}

func (u *unpacker) add(e entry) error {
	if !filepath.IsLocal(e.Path) || filepath.Clean(e.Path) != e.Path {
		return errors.New("it is no path in the volume")
	}
	if e.SameAs != "" {
		return u.root.Link(e.SameAs, e.Path)
	}
	parent, err := u.root.OpenFile(filepath.Dir(e.Path), os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer parent.Close()
	at := pathAt(parent, filepath.Base(e.Path))
	switch {
	case e.Leave:
		if info, err := os.Lstat(at); err != nil || !info.IsDir() {
			return errors.Join(errors.New("it is no directory"), err)
		}
	case e.Path == ".":
		return nil
	case e.is(unix.S_IFDIR): // it gets its attributes after its content
		return os.Mkdir(at, 0o700)
	case e.is(unix.S_IFREG):
		err = u.addContent(at, e.Size)
	case e.is(unix.S_IFLNK):
		err = os.Symlink(e.Target, at)
	default:
		err = unix.Mknod(at, e.Mode&unix.S_IFMT, int(e.Device))
	}
	if err != nil {
		return err
	}
	return u.setAttributes(at, e)
}

func (u *unpacker) addContent(at string, size int64) (err error) {
	f, err := os.OpenFile(at, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	for {
		var x extent
		if err := u.decode(&x); err != nil {
			return err
		}
		if len(x.Data) == 0 {
			return f.Truncate(size)
		}
		if _, err := f.WriteAt(x.Data, x.Offset); err != nil {
			return err
		}
	}
}

// setAttributes begins with the owner, because a new owner clears the set-ID bits and the capabilities.
func (u *unpacker) setAttributes(at string, e entry) error {
	if err := os.Lchown(at, int(e.UID), int(e.GID)); err != nil {
		return err
	}
	if !e.is(unix.S_IFLNK) {
		if err := unix.Chmod(at, e.Mode&^unix.S_IFMT); err != nil {
			return err
		}
	}
	for name, value := range e.Xattrs {
		switch err := unix.Lsetxattr(at, name, value, 0); {
		case err == nil:
		case !errors.Is(err, unix.ENOTSUP):
			return fmt.Errorf("attribute %q: %w", name, err)
		case !u.warned[name]:
			u.warned[name] = true
			say(u.call, "warning: its file system does not support the attribute %q, which %q has", name, e.Path)
		}
	}
	times := []unix.Timespec{{Nsec: unix.UTIME_OMIT}, e.Modified}
	return unix.UtimesNanoAt(unix.AT_FDCWD, at, times, unix.AT_SYMLINK_NOFOLLOW)
}
