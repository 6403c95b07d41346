// Package disks measures file systems, and is the way to ask for their space. Package diskspace has the rules.
package disks

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/host/diskspace"
	"github.com/shepherd-project/shepherd/agent/host/tree"
)

// Owner gives out the space of a node's disks. It is safe for concurrent use.
type Owner interface {
	// Ask returns nil when the disk of dir has room for the request. It may erase kept data, and wait for that.
	// It reserves nothing. If the request cannot fit, the error is a *diskspace.Refusal.
	Ask(ctx context.Context, dir string, r diskspace.Request) error
	// Reclaimable returns the kept data on the disk of dir, which counts as free for a request.
	Reclaimable(ctx context.Context, dir string) tree.Usage
}

// Unowned is the Owner for a program that is no agent. It knows of no kept data.
type Unowned struct{}

// Ask implements Owner.
func (Unowned) Ask(_ context.Context, dir string, r diskspace.Request) error {
	space, err := Measure(dir)
	if err != nil {
		return err
	}
	if refusal := diskspace.Decide(diskspace.Disk{Space: space}, &r).Refusal; refusal != nil {
		return refusal
	}
	return nil
}

// Reclaimable implements Owner.
func (Unowned) Reclaimable(context.Context, string) tree.Usage { return tree.Usage{} }

// OrUnowned returns Unowned for nil.
func OrUnowned(o Owner) Owner {
	if o == nil {
		return Unowned{}
	}
	return o
}

// IsRefusal tells a lack of space from the other errors of Ask.
func IsRefusal(err error) bool {
	_, is := errors.AsType[*diskspace.Refusal](err)
	return is
}

// Measure returns the space of a directory's file system. A directory that does not exist is on the disk of its parent.
func Measure(dir string) (diskspace.Space, error) {
	var st unix.Statfs_t
	err := unix.Statfs(dir, &st)
	if errors.Is(err, fs.ErrNotExist) {
		err = unix.Statfs(filepath.Dir(dir), &st)
	}
	if err != nil {
		return diskspace.Space{}, fmt.Errorf("space in %s: %w", dir, err)
	}
	return SpaceOf(&st), nil
}

// SpaceOf converts the result of statfs. What is reserved for root is not free.
func SpaceOf(st *unix.Statfs_t) diskspace.Space {
	return diskspace.Space{
		Total: tree.Usage{Bytes: int64(st.Blocks) * st.Bsize, Files: int64(st.Files)},
		Free:  tree.Usage{Bytes: int64(st.Bavail) * st.Bsize, Files: int64(st.Ffree)},
	}
}

// Spare returns what a request may take of a directory's disk without any erasure. It may be negative.
func Spare(dir string, p diskspace.Purpose) (tree.Usage, error) {
	space, err := Measure(dir)
	if err != nil {
		return tree.Usage{}, err
	}
	return space.Spare(p), nil
}

// poolSlack is by how many bytes two readings of one pool's free space may differ.
const poolSlack = 1 << 20

// Same reports whether two directories take from the same free space. Datasets of ZFS and subvolumes of Btrfs are
// devices of their own, but share it. A directory that does not exist is on the disk of its parent.
func Same(a, b string) bool {
	diskA, errA := identify(a)
	diskB, errB := identify(b)
	if errA != nil || errB != nil {
		return false
	}
	mayBePool := diskA.isPooled && diskB.isPooled
	return diskA.device == diskB.device || (mayBePool && max(diskA.free-diskB.free, diskB.free-diskA.free) <= poolSlack)
}

type identity struct {
	device   uint64
	free     int64
	isPooled bool
}

func identify(dir string) (identity, error) {
	var stat unix.Stat_t
	err := unix.Stat(dir, &stat)
	if errors.Is(err, fs.ErrNotExist) {
		dir = filepath.Dir(dir)
		err = unix.Stat(dir, &stat)
	}
	var disk unix.Statfs_t
	if err := errors.Join(err, unix.Statfs(dir, &disk)); err != nil {
		return identity{}, err
	}
	// Two full disks also have the same free space, so that proves nothing for the types that have no pools.
	hasOwnSpace := disk.Type == unix.EXT4_SUPER_MAGIC || disk.Type == unix.XFS_SUPER_MAGIC || disk.Type == unix.TMPFS_MAGIC
	return identity{device: stat.Dev, free: SpaceOf(&disk).Free.Bytes, isPooled: !hasOwnSpace}, nil
}
