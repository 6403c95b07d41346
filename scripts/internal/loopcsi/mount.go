package main

import (
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

func mounted(path string) bool {
	var stat unix.Statx_t
	return unix.Statx(unix.AT_FDCWD, path, 0, 0, &stat) == nil && stat.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0
}

// mount does nothing if target is a mount point already.
func mount(source, target, fsType string, flags uintptr, options ...string) error {
	if mounted(target) {
		return nil
	}
	if err := unix.Mount(source, target, fsType, flags, strings.Join(options, ",")); err != nil {
		return fmt.Errorf("mount %s at %s: %w", source, target, err)
	}
	return nil
}

// unmount is not lazy and removes one mount, so a busy or duplicated mount shows as an error.
func unmount(path string) error {
	if err := unix.Unmount(path, 0); err != nil && err != unix.EINVAL && err != unix.ENOENT {
		return fmt.Errorf("unmount %s: %w", path, err)
	}
	if mounted(path) {
		return fmt.Errorf("%s was mounted more than once", path)
	}
	return nil
}

func publishStaged(staged, target string, readOnly bool) error {
	if !mounted(staged) {
		return fmt.Errorf("staging path %q is not mounted", staged)
	}
	if err := mount(staged, target, "", unix.MS_BIND); err != nil || !readOnly {
		return err
	}
	return unix.Mount("", target, "", unix.MS_REMOUNT|unix.MS_BIND|unix.MS_RDONLY, "")
}

func publishDevice(device, target string) error {
	if err := unix.Mknod(target, unix.S_IFREG|0o600, 0); err != nil && err != unix.EEXIST {
		return fmt.Errorf("create %s: %w", target, err)
	}
	return mount(device, target, "", unix.MS_BIND)
}

// publishInline mounts a tmpfs with a file for each attribute.
func publishInline(target string, attributes map[string]string) error {
	if err := mount("inline", target, "tmpfs", 0, "size=1m"); err != nil {
		return err
	}
	for key, value := range attributes {
		if err := os.WriteFile(filepath.Join(target, filepath.Base(key)), []byte(value), 0o644); err != nil {
			return err
		}
	}
	return nil
}

// expand has the kernel reread the size of a device. A file system must have been grown while it
// was detached: growing a mounted ext4 needs CAP_SYS_RESOURCE, which test machines may lack.
func expand(device, path string, size int64) error {
	if !mounted(path) {
		return fmt.Errorf("volume path %q is not mounted", path)
	}
	f, err := os.OpenFile(device, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := unix.IoctlSetInt(int(f.Fd()), unix.LOOP_SET_CAPACITY, 0); err != nil {
		return fmt.Errorf("rescan %s: %w", device, err)
	}
	if info, err := os.Stat(path); err != nil || !info.IsDir() {
		return err
	}
	const blockCountOffset, blockSize = 1024 + 4, 4096 // in the ext4 superblock; as the cloud formats
	var count [4]byte
	if _, err := f.ReadAt(count[:], blockCountOffset); err != nil {
		return err
	}
	if has := int64(binary.LittleEndian.Uint32(count[:])) * blockSize; has != size {
		return fmt.Errorf("the file system has %d bytes, not %d: it grows only while detached", has, size)
	}
	return nil
}
