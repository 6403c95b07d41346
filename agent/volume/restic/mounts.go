package restic

import (
	"fmt"
	"runtime"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// mounts is the mount namespace of one run. It ends with the agent, so a crash leaves no mount behind.
// All fields may be empty.
type mounts struct {
	// writeOnly is the only writable directory, and no device opens. A snapshot is another node's word, and
	// restic restores it as root, so a symlink or a device in it must lead nowhere.
	writeOnly string
	// memoryDir gets a tmpfs, whose files count against the memory limit of their writer.
	memoryDir string
	// fuse is mounted at fuseDir. It is read-only unless writeOnly is set.
	fuse    fuse.RawFileSystem
	fuseDir string
	// keepXattrs forbids the removal of extended attributes; see xattrs.go.
	keepXattrs bool
}

// enter calls use on a thread of its own that has the mounts. The processes that use starts inherit them.
func (m mounts) enter(use func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked: the thread ends with its mount namespace
		done <- m.enterOnThread(use)
	}()
	return <-done
}

func (m mounts) enterOnThread(use func() error) error {
	if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
		return fmt.Errorf("make a mount namespace: %w", err)
	}
	// As slaves, the copies keep no volume from being unmounted.
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_SLAVE, ""); err != nil {
		return fmt.Errorf("stop the propagation of mounts: %w", err)
	}
	if m.writeOnly != "" {
		if err := unix.Mount(m.writeOnly, m.writeOnly, "", unix.MS_BIND, ""); err != nil {
			return fmt.Errorf("bind %s: %w", m.writeOnly, err)
		}
	}
	if m.memoryDir != "" {
		if err := unix.Mount("shepherd", m.memoryDir, "tmpfs", unix.MS_NODEV, "mode=0700"); err != nil {
			return fmt.Errorf("mount a tmpfs at %s: %w", m.memoryDir, err)
		}
	}
	restricted := func() error {
		if err := m.restrict(); err != nil {
			return err
		}
		return use()
	}
	if m.fuse == nil {
		return restricted()
	}
	return serveFUSE(m.fuseDir, m.fuse, m.writeOnly != "", restricted)
}

func (m mounts) restrict() error {
	if m.keepXattrs {
		if err := disableXattrRemoval(); err != nil {
			return err
		}
	}
	if m.writeOnly == "" {
		return nil
	}
	readOnly := &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY | unix.MOUNT_ATTR_NODEV}
	if err := unix.MountSetattr(unix.AT_FDCWD, "/", unix.AT_RECURSIVE, readOnly); err != nil {
		return fmt.Errorf("make all mounts read-only: %w", err)
	}
	writable := &unix.MountAttr{Attr_clr: unix.MOUNT_ATTR_RDONLY}
	if err := unix.MountSetattr(unix.AT_FDCWD, m.writeOnly, unix.AT_RECURSIVE, writable); err != nil {
		return fmt.Errorf("make %s writable: %w", m.writeOnly, err)
	}
	return nil
}
