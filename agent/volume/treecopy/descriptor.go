package treecopy

import (
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// descriptor is a regular file that is open for reading. An os.File would try to register it with the poller,
// which takes two more system calls than the read of a small file.
type descriptor int

// ReadAt implements io.ReaderAt.
func (d descriptor) ReadAt(data []byte, offset int64) (read int, err error) {
	for read < len(data) {
		n, err := unix.Pread(int(d), data[read:], offset+int64(read))
		switch {
		case err == unix.EINTR:
		case err != nil:
			return read, os.NewSyscallError("read", err)
		case n == 0:
			return read, io.EOF
		default:
			read += n
		}
	}
	return read, nil
}

// Seek implements io.Seeker.
func (d descriptor) Seek(offset int64, whence int) (int64, error) {
	position, err := unix.Seek(int(d), offset, whence)
	return position, os.NewSyscallError("seek", err)
}

func (d descriptor) close() { unix.Close(int(d)) } // nothing was written
