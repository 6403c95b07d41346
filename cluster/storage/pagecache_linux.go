package storage

import (
	"os"

	"golang.org/x/sys/unix"
)

// dropCache makes the next read of a file come from the disk, and not from the page cache.
// It is only advice, and that read reports what is wrong with the file.
func dropCache(path string) {
	if f, err := os.Open(path); err == nil {
		_ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)
		_ = f.Close()
	}
}

// dropRange is dropCache for a part of an open file. Mapped pages stay.
func dropRange(f *os.File, offset, size int64) {
	_ = unix.Fadvise(int(f.Fd()), offset, size, unix.FADV_DONTNEED)
}

// syncData makes a file's content durable, without its times.
func syncData(f *os.File) error {
	for {
		switch err := unix.Fdatasync(int(f.Fd())); err {
		case nil:
			return nil
		case unix.EINTR:
		default:
			return &os.PathError{Op: "sync", Path: f.Name(), Err: err}
		}
	}
}

// writeBack waits for the previous writeback of a file, and starts that of the rest. It is only
// advice: the writer's own descriptor still gets every error at its fsync.
func writeBack(path string) {
	if f, err := os.Open(path); err == nil {
		_ = unix.SyncFileRange(int(f.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WAIT_BEFORE|unix.SYNC_FILE_RANGE_WRITE)
		_ = f.Close()
	}
}

// readSingly makes the next reads of a file fetch only the blocks that they ask for. The kernel reads
// ahead in larger units, and one bad block fails the whole unit.
func readSingly(f *os.File) {
	_ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_RANDOM)
	dropRange(f, 0, 0)
}
