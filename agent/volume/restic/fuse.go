package restic

import (
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"runtime/debug"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// CheckFUSE fails if this machine cannot give restic a FUSE file system. dir is any directory.
func CheckFUSE(dir string) error {
	return mounts{fuseDir: dir, fuse: fuse.NewDefaultRawFileSystem()}.enter(func() error { return nil })
}

// openFUSE opens the device. Without udev, /dev may lack its node; one is then made on a tmpfs over dir.
// The device cgroup still decides whether it opens.
func openFUSE(dir string) (int, error) {
	const major, minor = 10, 229
	device, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if !errors.Is(err, unix.ENOENT) {
		return device, err
	}
	if err := unix.Mount("shepherd", dir, "tmpfs", 0, "mode=0700"); err != nil {
		return -1, err
	}
	if err := unix.Mknod(dir+"/fuse", unix.S_IFCHR|0o600, int(unix.Mkdev(major, minor))); err != nil {
		return -1, err
	}
	return unix.Open(dir+"/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
}

// serveFUSE mounts a file system for the time of use. When it returns, no request is in flight.
func serveFUSE(dir string, fs fuse.RawFileSystem, writable bool, use func() error) error {
	device, err := openFUSE(dir)
	if err != nil {
		return &os.PathError{Op: "open", Path: "/dev/fuse", Err: err}
	}
	options := fmt.Sprintf("fd=%d,rootmode=%o,user_id=%d,group_id=%d", device, unix.S_IFDIR, os.Getuid(), os.Getgid())
	flags := uintptr(unix.MS_NODEV | unix.MS_NOSUID | unix.MS_NOEXEC | unix.MS_NOATIME)
	if !writable {
		flags |= unix.MS_RDONLY // otherwise the kernel asks for a file's attributes again after each read, despite MS_NOATIME
	}
	if err := unix.Mount("shepherd", dir, "fuse", flags, options); err != nil {
		return errors.Join(fmt.Errorf("mount FUSE at %s: %w", dir, err), unix.Close(device))
	}
	panicked := make(chan error, 1)
	// This name hands the descriptor over to the library, which then runs no fusermount.
	server, err := fuse.NewServer(fs, fmt.Sprint("/dev/fd/", device), &fuse.MountOptions{
		DisableSplice: true,
		Logger:        log.New(io.Discard, "", 0), // it logs each optional request that it lacks; restic reports failures
		// The library would only log a panic, and restic tolerates some failed requests.
		PanicHandler: func(cause any) fuse.Status {
			select {
			case panicked <- fmt.Errorf("panic in the FUSE file system: %v\n%s", cause, debug.Stack()):
			default: // the first one is reported
			}
			return fuse.EIO
		},
	})
	if err != nil {
		return fmt.Errorf("start FUSE at %s: %w", dir, err)
	}
	go server.Serve()
	used := use()
	if err := unix.Unmount(dir, unix.MNT_FORCE|unix.MNT_DETACH); err != nil {
		return errors.Join(used, fmt.Errorf("unmount %s: %w", dir, err))
	}
	server.Wait()
	select {
	case err := <-panicked:
		return err // it is the cause of any error of use
	default:
		return used
	}
}
