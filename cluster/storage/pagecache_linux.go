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

// startWriteback makes the kernel write a range now, and not within its usual 30 s. It does not
// wait. It is only advice, and the next fsync reports a write that failed.
func startWriteback(f *os.File, offset, size int64) {
	_ = unix.SyncFileRange(int(f.Fd()), offset, size, unix.SYNC_FILE_RANGE_WRITE)
}

// writeBack waits for the previous writeback of a file, and starts that of the rest. It is only
// advice: the writer's own descriptor still gets every error at its fsync.
func writeBack(path string) {
	if f, err := os.Open(path); err == nil {
		_ = unix.SyncFileRange(int(f.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WAIT_BEFORE|unix.SYNC_FILE_RANGE_WRITE)
		_ = f.Close()
	}
}
