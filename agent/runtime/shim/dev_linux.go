package shim

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

const ttyGroup = 5

// device is a node of the container's /dev.
type device struct {
	name string
	stat unix.Stat_t // its type, mode, owner and number
	fd   int         // the host's node as a detached mount; -1: the container gets its own
}

// needsNodev reports whether only nodev mounts keep the container from the host's devices.
func (s *ContainerSpec) needsNodev() bool { return !s.Privileged && !s.OwnDevices }

// standardDevices are those of the OCI runtime specification.
var standardDevices = []struct {
	name         string
	major, minor uint32
}{
	{"null", 1, 3}, {"zero", 1, 5}, {"full", 1, 7}, {"random", 1, 8}, {"urandom", 1, 9}, {"tty", 5, 0},
}

// openDevices lists the container's devices. Without OwnDevices it takes the host's standard ones
// as read-only mounts, so that their mode and owner cannot be changed.
func openDevices(s *ContainerSpec) ([]device, error) {
	var out []device
	for _, standard := range standardDevices {
		number := unix.Mkdev(standard.major, standard.minor)
		d := device{standard.name, unix.Stat_t{Mode: unix.S_IFCHR | 0o666, Uid: s.FirstID, Gid: s.FirstID, Rdev: number}, -1}
		if !s.OwnDevices {
			if err := d.take(unix.MOUNT_ATTR_RDONLY | unix.MOUNT_ATTR_NOSUID | unix.MOUNT_ATTR_NOEXEC); err != nil {
				return nil, err
			}
			if d.stat.Mode&unix.S_IFMT != unix.S_IFCHR || d.stat.Rdev != number {
				return nil, fmt.Errorf("/dev/%s is not the character device %d:%d", d.name, standard.major, standard.minor)
			}
		}
		out = append(out, d)
	}
	if !s.Privileged {
		return out, nil
	}
	more, err := hostDevices(s)
	return append(out, more...), err
}

// take clones the host's node.
func (d *device) take(attrs uint64) (err error) {
	if d.fd, err = cloneTree(unix.AT_FDCWD, "/dev/"+d.name, 0, attrs); err == nil {
		err = unix.Fstat(d.fd, &d.stat)
	}
	if err != nil {
		return fmt.Errorf("/dev/%s: %w", d.name, err)
	}
	return nil
}

// hostDevices lists every other device of the host, for privileged containers.
func hostDevices(s *ContainerSpec) ([]device, error) {
	var out []device
	err := filepath.WalkDir("/dev", func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			if errors.Is(err, fs.ErrNotExist) {
				return nil
			}
			return err
		}
		name := strings.TrimPrefix(path, "/dev/")
		if d.IsDir() {
			if name == "pts" || name == "shm" || name == "mqueue" {
				return fs.SkipDir
			}
			return nil
		}
		if d.Type()&fs.ModeDevice == 0 || name == "ptmx" || name == "console" {
			return nil
		}
		for _, standard := range standardDevices {
			if standard.name == name {
				return nil
			}
		}
		node := device{name: name, fd: -1}
		if s.OwnDevices {
			err = os.NewSyscallError("stat "+path, unix.Lstat(path, &node.stat))
		} else {
			err = node.take(0)
		}
		if errors.Is(err, fs.ErrNotExist) { // detached meanwhile
			return nil
		}
		out = append(out, node)
		return err
	})
	return out, err
}

// create puts the device into /dev, where nobody but this package has made anything yet.
func (d device) create() error {
	at := "/dev/" + d.name
	if strings.Contains(d.name, "/") {
		if err := os.MkdirAll(filepath.Dir(at), 0o755); err != nil {
			return err
		}
	}
	if d.fd < 0 {
		if err := unix.Mknod(at, d.stat.Mode&unix.S_IFMT, int(d.stat.Rdev)); err != nil {
			return err
		}
		return errors.Join(unix.Lchown(at, int(d.stat.Uid), int(d.stat.Gid)), unix.Chmod(at, d.stat.Mode&0o777))
	}
	defer unix.Close(d.fd)
	if err := unix.Mknod(at, unix.S_IFREG|0o644, 0); err != nil {
		return err
	}
	return unix.MoveMount(d.fd, "", unix.AT_FDCWD, at, unix.MOVE_MOUNT_F_EMPTY_PATH)
}

func mountDev(s *ContainerSpec, root rootDir, machine machineProc, devices []device) error {
	// Builders such as buildah remount /dev in a user namespace, where they cannot clear a flag.
	attrs := unix.MOUNT_ATTR_NOSUID | unix.MOUNT_ATTR_STRICTATIME
	if s.needsNodev() {
		attrs |= unix.MOUNT_ATTR_NODEV
	}
	dev, err := newFS("tmpfs", attrs, option{"mode", "755"}, option{"size", "65536k"})
	if err != nil {
		return err
	}
	if err := attachAt(root, "/dev", dev); err != nil {
		return err
	}
	pts, err := newFS("devpts", unix.MOUNT_ATTR_NOSUID|unix.MOUNT_ATTR_NOEXEC,
		option{"newinstance", ""}, option{"ptmxmode", "0666"}, option{"mode", "0620"}, option{"gid", fmt.Sprint(s.FirstID + ttyGroup)})
	if err != nil {
		return err
	}
	if err := attachAt(root, "/dev/pts", pts); err != nil {
		return err
	}
	mqueue, err := newFS("mqueue", hidden)
	switch {
	case err == nil:
		err = attachAt(root, "/dev/mqueue", mqueue)
	case errors.Is(err, unix.ENODEV): // a kernel without POSIX message queues
		err = nil
	}
	if err != nil {
		return err
	}
	for _, d := range devices {
		if err := d.create(); err != nil && err != unix.ENOENT { // ENOENT: detached meanwhile
			return fmt.Errorf("/dev/%s: %w", d.name, err)
		}
	}
	for _, l := range [][2]string{
		{"/proc/self/fd", "/dev/fd"}, {"/proc/self/fd/0", "/dev/stdin"}, {"/proc/self/fd/1", "/dev/stdout"},
		{"/proc/self/fd/2", "/dev/stderr"}, {"pts/ptmx", "/dev/ptmx"},
	} {
		if err := os.Symlink(l[0], l[1]); err != nil {
			return err
		}
	}
	if unix.Fstatat(int(machine), "kcore", new(unix.Stat_t), 0) == nil {
		if err := os.Symlink("/proc/kcore", "/dev/core"); err != nil {
			return err
		}
	}
	return root.mkdirAll("/dev/shm")
}

// mountConsole shows the container's terminal at /dev/console.
func mountConsole(terminal string) error {
	fd, err := cloneTree(unix.AT_FDCWD, terminal, unix.AT_SYMLINK_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	return device{name: "console", fd: fd}.create()
}
