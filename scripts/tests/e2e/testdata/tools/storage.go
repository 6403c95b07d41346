package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// database appends records to a log, and acknowledges each one in a second file once it is synced.
// A record is the start time of this run and the time of the write. It locks the second file, which
// all machines share, and reports there if another run holds the lock.
func database(logPath, ackPath string) error {
	const flags = os.O_APPEND | os.O_CREATE | os.O_WRONLY
	acks, err := os.OpenFile(ackPath, flags, 0o666)
	if err != nil {
		return err
	}
	if err := unix.Flock(int(acks.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		_, told := fmt.Fprintln(acks, "second writer")
		return errors.Join(err, told)
	}
	log, err := os.OpenFile(logPath, flags|os.O_SYNC, 0o666)
	for run := time.Now().UnixNano(); err == nil; time.Sleep(20 * time.Millisecond) {
		_, err = fmt.Fprintln(io.MultiWriter(log, acks), run, time.Now().UnixNano())
	}
	return err
}

// describeVolume prints the size and the first bytes of a device, or the size, group and mode of a file system.
func describeVolume(path string) error {
	var stat unix.Stat_t
	var fs unix.Statfs_t
	if err := errors.Join(unix.Stat(path, &stat), unix.Statfs(path, &fs)); err != nil {
		return err
	}
	if stat.Mode&unix.S_IFMT != unix.S_IFBLK {
		fmt.Printf("%d MiB, group %d, mode %o", fs.Blocks*uint64(fs.Bsize)>>20, stat.Gid, stat.Mode&0o7777)
		return nil
	}
	data, err := os.ReadFile(path)
	fmt.Printf("%d MiB, device with %.4q", len(data)>>20, data)
	return err
}
