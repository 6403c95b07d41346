package shim

import (
	"errors"

	"golang.org/x/sys/unix"
)

// Hooks that precede the start are programs of the host. They expect to find the container's root,
// with all its mounts, at a path of the host. So such a root is built below a chroot instead of
// after the pivot, and the pivot follows the hooks.

// chrootForHooks makes rootfs this thread's root, and returns a descriptor of the host's.
func chrootForHooks(rootfs string) (host int, err error) {
	if host, err = unix.Open("/", unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0); err != nil {
		return -1, err
	}
	if err := unix.Chdir(rootfs); err != nil {
		return -1, err
	}
	return host, unix.Chroot(".")
}

// pivotAfterHooks leaves the chroot, has the shim run the hooks, and pivots. It closes host.
func pivotAfterHooks(conn line, rootfs string, root rootDir, host int) error {
	if err := errors.Join(unix.Fchdir(host), unix.Chroot("."), unix.Close(host)); err != nil {
		return step("leave chroot", err)
	}
	if err := mountHookProc(root); err != nil {
		return step("mount /proc for hooks", err)
	}
	if err := WriteJSON(conn, typeHooks, 0, unix.Gettid()); err != nil {
		return step("run hooks", err)
	}
	if _, err := expect(conn, typeHooks); err != nil {
		return step("run hooks", err)
	}
	if err := unix.Unmount(rootfs+"/proc", unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); err != nil {
		return step("unmount /proc for hooks", err)
	}
	return step("pivot root", pivot(rootfs))
}

// mountHookProc gives hooks a /proc that has only the files of drivers. The container's own needs its
// first process, and the host's would let a link of the image lead a hook out of a chroot.
func mountHookProc(root rootDir) error {
	tmpfs, err := newFS("tmpfs", hidden, option{"size", "64k"}, option{"mode", "755"})
	if err != nil {
		return err
	}
	if err := attachAt(root, "/proc", tmpfs); err != nil {
		return err
	}
	drivers, err := cloneTree(unix.AT_FDCWD, "/proc/driver", 0, unix.MOUNT_ATTR_RDONLY|uint64(hidden))
	if errors.Is(err, unix.ENOENT) {
		return nil
	}
	if err != nil {
		return err
	}
	return attachAt(root, "/proc/driver", drivers)
}
