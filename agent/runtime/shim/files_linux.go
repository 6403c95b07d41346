package shim

import (
	"errors"
	"io"
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// containerFiles opens files that a container or its image has chosen. The caller may be outside of
// the container's device cgroup, and opening a device has effects. So each file is checked first.
type containerFiles struct {
	root    rootDir
	machine machineProc
}

// open opens the file at p if check accepts it. The file cannot be swapped in between.
func (f containerFiles) open(p string, flags int, check func(*unix.Stat_t) error) (int, error) {
	found, err := f.root.open(p, unix.O_PATH, 0)
	if err != nil {
		return -1, &os.PathError{Op: "open", Path: p, Err: err}
	}
	defer unix.Close(found)
	var st unix.Stat_t
	if err = unix.Fstat(found, &st); err == nil {
		err = check(&st)
	}
	fd := -1
	if err == nil {
		fd, err = unix.Openat(int(f.machine), "thread-self/fd/"+strconv.Itoa(found), flags|unix.O_NOCTTY|unix.O_CLOEXEC, 0)
	}
	if err != nil {
		return -1, &os.PathError{Op: "open", Path: p, Err: err}
	}
	return fd, nil
}

// openDevice opens the character device with that number.
func (f containerFiles) openDevice(p string, major, minor uint32) (int, error) {
	return f.open(p, unix.O_RDWR, func(st *unix.Stat_t) error {
		if st.Mode&unix.S_IFMT != unix.S_IFCHR || st.Rdev != unix.Mkdev(major, minor) {
			return errors.New("not the expected device")
		}
		return nil
	})
}

// read reads at most limit bytes of a regular file.
func (f containerFiles) read(p string, limit int64) ([]byte, error) {
	fd, err := f.open(p, unix.O_RDONLY|unix.O_NONBLOCK, func(st *unix.Stat_t) error {
		if limit = min(st.Size, limit); st.Mode&unix.S_IFMT != unix.S_IFREG {
			return errors.New("not a regular file")
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	defer unix.Close(fd)
	b := make([]byte, limit)
	n, err := io.ReadFull(line(fd), b)
	if err == io.EOF || err == io.ErrUnexpectedEOF { // it became shorter
		err = nil
	}
	return b[:n], err
}
