// Package logspace preallocates disk space beyond the end of the Raft log. Pods can fill a shared
// file system on all servers at once, and removing them takes writes to the log.
package logspace

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"time"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/sys/unix"
)

const (
	interval = 10 * time.Second
	// The reserve is maxReserve bytes, or the size of the file system divided by diskShare if that is less.
	maxReserve, diskShare = 128 << 20, 20
	// minReserve is for a disk that cannot spare that. It lets a server begin a term, and take the writes that free space.
	minReserve = 4 << 20
	// startBytes is what a start needs for its small files.
	startBytes = 2 << 20
)

// Keep tops up the reserve of the file at path until ctx ends. The file may be replaced meanwhile.
func Keep(ctx context.Context, path string, logger hclog.Logger) {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for failed := false; ; {
		err := TopUp(path)
		if errors.Is(err, fs.ErrNotExist) { // the server is joining, or repairing its log
			err = nil
		}
		if err != nil && !failed {
			logger.Warn("cannot reserve disk space for the Raft log: writes will fail as soon as the disk is full", "error", err)
		}
		failed = err != nil
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// TopUp gives the file at path its reserve. It changes neither the size nor the content of the file.
func TopUp(path string) (err error) {
	var disk unix.Statfs_t
	var file unix.Stat_t
	if err := errors.Join(unix.Statfs(path, &disk), unix.Stat(path, &file)); err != nil {
		return err
	}
	reserve := min(maxReserve, int64(disk.Blocks)*disk.Bsize/diskShare)
	allocated, free := file.Blocks*512, int64(disk.Bavail)*disk.Bsize
	// A tmpfs would take memory. The last free space of a disk is better left to snapshots.
	if disk.Type == unix.TMPFS_MAGIC || free < 2*(file.Size+reserve-allocated) {
		reserve = min(reserve, minReserve)
	}
	wanted := min(file.Size+reserve, allocated+free/2)
	if wanted <= allocated {
		return nil
	}
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	return os.NewSyscallError("fallocate", unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_KEEP_SIZE, 0, wanted))
}

// Lend gives the end of the reserve to a full disk, because XFS creates not even an empty file there. No server may have the file open.
func Lend(path string) (err error) {
	var disk unix.Statfs_t
	var file unix.Stat_t
	if err := errors.Join(unix.Statfs(path, &disk), unix.Stat(path, &file)); err != nil {
		return err
	}
	from := file.Blocks*512 - startBytes
	if int64(disk.Bavail)*disk.Bsize >= startBytes/2 || from <= file.Size {
		return nil
	}
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	return os.NewSyscallError("fallocate", unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_KEEP_SIZE|unix.FALLOC_FL_PUNCH_HOLE, from, startBytes))
}
