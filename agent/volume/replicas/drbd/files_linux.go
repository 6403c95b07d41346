package drbd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"

	"golang.org/x/sys/unix"

	hostdisks "github.com/shepherd-project/shepherd/agent/host/disks"
	"github.com/shepherd-project/shepherd/agent/host/diskspace"
	"github.com/shepherd-project/shepherd/agent/host/mounts"
	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/api/volume/replica"
)

const (
	dataFile, metadataFile = "data", "metadata"
	// MetadataSize has room for the bitmap of the largest volume: one bit for each 4 KiB.
	MetadataSize = replica.MaxSize>>15 + 1<<20
	// syncFlag is the attribute S. DRBD acknowledges an fsync before the secondary has flushed its
	// disk, so each write to these files has to be durable by itself.
	syncFlag = 0x8
)

// ErrNoSpace is returned if the files of a copy would leave too little of the disk.
var ErrNoSpace = errors.New("the node's disk cannot spare")

// allocating keeps two copies from counting on the same free space.
var allocating sync.Mutex

// Content is what a new copy begins with. Without Fill and Blank, it waits for a resync of all blocks.
type Content struct {
	Size int64
	// Fill makes it a volume's first copy, and gets the root of its file system.
	Fill func(root string) error
	// Blank makes it ask only for the blocks that the first copy has written. That copy must never have had a peer.
	Blank bool
}

// CreateCopy makes the files of a copy in an empty directory.
func (k Kernel) CreateCopy(ctx context.Context, minor uint16, dir string, c Content) error {
	data, metadata := filepath.Join(dir, dataFile), filepath.Join(dir, metadataFile)
	if err := errors.Join(load(ctx), allocate(data, c.Size, 0)); err != nil {
		return err
	}
	if err := allocate(metadata, MetadataSize, 0); err != nil {
		return err
	}
	if err := meta(ctx, minor, metadata, "create-md"); err != nil {
		return err
	}
	generation := blankGeneration
	if c.Fill != nil {
		if err := k.format(ctx, minor, data, c.Fill); err != nil {
			return err
		}
		generation = firstGeneration()
	}
	if c.Fill != nil || c.Blank {
		if err := meta(ctx, minor, metadata, "set-gi", generation); err != nil {
			return err
		}
		if err := markWrittenBlocks(metadata, data, c.Size); err != nil {
			return err
		}
	}
	// This fills the holes that mkfs has punched, and syncs.
	return errors.Join(allocate(data, c.Size, 0), allocate(metadata, MetadataSize, 0))
}

func meta(ctx context.Context, minor uint16, path string, command ...string) error {
	return run(ctx, nil, "drbdmeta", append([]string{"--force", fmt.Sprint(minor), "v08", path, "flex-external"}, command...)...)
}

func (k Kernel) format(ctx context.Context, minor uint16, path string, fill func(root string) error) (err error) {
	if err := run(ctx, nil, "mkfs.ext4", "-qF", "-T", "default", "-b", "4096", "-m", "0", "-E", "nodiscard,lazy_itable_init=0,lazy_journal_init=0", path); err != nil {
		return err
	}
	root := filepath.Join(k.RunDir, fmt.Sprint(".new-", minor))
	if err := errors.Join(mounts.Detach(root), os.MkdirAll(root, 0o700)); err != nil { // of an agent that was killed
		return err
	}
	defer removeLoops(minor, scratchLoop)
	device, err := openLoop(minor, scratchLoop, path)
	if err != nil {
		return err
	}
	defer device.Close()
	if err := mount(device.Name(), root); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, mounts.Detach(root), os.Remove(root)) }()
	if err := fill(root); err != nil {
		return err
	}
	dir, err := os.Open(root)
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := unix.Syncfs(int(dir.Fd())); err != nil {
		return os.NewSyscallError("syncfs", err)
	}
	// The unmount may end later, and the bitmap would miss its writes. This empties the journal now.
	return os.NewSyscallError("remount", unix.Mount("", root, "", unix.MS_REMOUNT|unix.MS_RDONLY, ""))
}

// Reserve makes the disk hold size bytes for a copy, and leaves the size of its device as it is.
func (Kernel) Reserve(dir string, size int64) error {
	return allocate(filepath.Join(dir, dataFile), size, unix.FALLOC_FL_KEEP_SIZE)
}

// allocate gives a file all its blocks up to size, so that a full disk cannot fail a write to it.
func allocate(path string, size int64, mode uint32) (err error) {
	allocating.Lock()
	defer allocating.Unlock()
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	var st unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &st); err != nil {
		return err
	}
	// The blocks of the extent tree count too, so only a large surplus is a canceled reservation.
	if mode == unix.FALLOC_FL_KEEP_SIZE && st.Blocks*512 > size+size/100 {
		if err := errors.Join(f.Truncate(st.Size), unix.Fstat(int(f.Fd()), &st)); err != nil {
			return err
		}
	}
	if more := size - max(st.Blocks*512, st.Size); more > 0 {
		spare, err := hostdisks.Spare(filepath.Dir(path), diskspace.Copy)
		if err != nil {
			return err
		}
		if more > spare.Bytes {
			return fmt.Errorf("%w %s for it", ErrNoSpace, input.FormatSize(more))
		}
	}
	if err := unix.Fallocate(int(f.Fd()), mode, 0, size); err != nil {
		return &os.PathError{Op: "allocate", Path: path, Err: err}
	}
	return f.Sync()
}

func setSync(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close() // read-only
	flags, err := unix.IoctlGetUint32(int(f.Fd()), unix.FS_IOC_GETFLAGS)
	if err == nil && flags&syncFlag == 0 {
		err = unix.IoctlSetPointerInt(int(f.Fd()), unix.FS_IOC_SETFLAGS, int(flags|syncFlag))
	}
	if err != nil {
		return &os.PathError{Op: "chattr +S", Path: path, Err: err}
	}
	return nil
}
