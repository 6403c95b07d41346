package storage

import (
	"crypto/rand"
	"errors"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// Measurement describes the disk of a directory.
type Measurement struct {
	MedianSync, WorstSync time.Duration
	FreeBytes             uint64
}

// Measure times up to 21 appends of 4 KiB with fdatasync, for about a second at most, in a
// temporary file in dir.
func Measure(dir string) (m Measurement, err error) {
	f, err := os.CreateTemp(dir, ".shepherd-check-*")
	if err != nil {
		return m, err
	}
	defer func() { err = errors.Join(err, f.Close(), os.Remove(f.Name())) }()
	free, err := FreeBytes(dir)
	if err != nil {
		return m, err
	}
	page := make([]byte, 4096)
	rand.Read(page) // some file systems do not store zeros
	var times []time.Duration
	for first := time.Now(); len(times) < 3 || len(times) < 21 && time.Since(first) < time.Second; {
		start := time.Now()
		if _, err := f.Write(page); err != nil {
			return m, err
		}
		if err := unix.Fdatasync(int(f.Fd())); err != nil {
			return m, &os.PathError{Op: "fdatasync", Path: dir, Err: err}
		}
		times = append(times, time.Since(start))
	}
	slices.Sort(times)
	return Measurement{times[len(times)/2], times[len(times)-1], free}, nil
}

// FreeBytes returns the space that an unprivileged process may still use on the file system of dir.
func FreeBytes(dir string) (uint64, error) {
	var fs unix.Statfs_t
	if err := unix.Statfs(dir, &fs); err != nil {
		return 0, &os.PathError{Op: "statfs", Path: dir, Err: err}
	}
	return fs.Bavail * uint64(fs.Bsize), nil
}
