package volume

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/host/mounts"
	"github.com/shepherd-project/shepherd/api/base/fsprobe"
)

// subPathDir holds the mounts of sub-paths, beside the volumes. A volume's
// name never begins with a dot.
const subPathDir = ".subpaths"

var errNoSubPath = errors.New("does not exist, and the volume is read-only: create it, or remove readOnly from the volume")

// Mounts returns the container's mounts. Setup must have succeeded. expand
// replaces $(VAR) in a subPathExpr; its error says which it does not know.
func (m *Manager) Mounts(pod *corev1.Pod, c *corev1.Container, expand func(string) (string, error)) ([]Mount, error) {
	if err := m.cfg.Replicas.Check(string(pod.UID)); err != nil {
		return nil, err
	}
	var out []Mount
	for i := range c.VolumeMounts {
		vm := &c.VolumeMounts[i]
		mount, err := m.mount(pod, c, i, expand)
		if err != nil {
			return nil, fmt.Errorf("mount %q on %s: %w", vm.Name, vm.MountPath, err)
		}
		out = append(out, mount)
	}
	for i, inner := range out {
		if err := makeNestedMountPoint(pod, c, out, inner); err != nil {
			return nil, fmt.Errorf("mount %q on %s: %w", c.VolumeMounts[i].Name, inner.Target, err)
		}
	}
	return out, nil
}

func (m *Manager) mount(pod *corev1.Pod, c *corev1.Container, i int, expand func(string) (string, error)) (Mount, error) {
	vm := &c.VolumeMounts[i]
	v := findVolume(pod, vm.Name)
	if v == nil {
		return Mount{}, fmt.Errorf("%w: the pod has no such volume", ErrInvalid)
	}
	out := Mount{Source: m.path(pod, v), Target: vm.MountPath}
	out.NoExec = slices.Contains(vm.BindMountOptions, string(corev1.BindMountOptionNoExec))
	out.NoSuid = slices.Contains(vm.BindMountOptions, string(corev1.BindMountOptionNoSUID))
	out.NoDev = slices.Contains(vm.BindMountOptions, string(corev1.BindMountOptionNoDev))
	if v.HostPath != nil { // a container restarts without Setup
		if err := m.checkResponds(context.Background(), out.Source); err != nil {
			return Mount{}, err
		}
	}
	if err := m.checkMounted(pod, v, &out); err != nil {
		return Mount{}, err
	}
	if err := m.preparePropagation(pod, v, vm, &out); err != nil {
		return Mount{}, err
	}
	if !filepath.IsAbs(out.Target) {
		out.Target = "/" + out.Target
	}
	if c := v.PersistentVolumeClaim; c != nil && c.ReadOnly || v.NFS != nil && v.NFS.ReadOnly {
		out.ReadOnly = true
	}
	writable := !out.ReadOnly // the volume itself, whatever this container may do with it
	if vm.ReadOnly || isFromObjects(v) || v.Image != nil {
		out.ReadOnly = true
	}
	sub := vm.SubPath
	if vm.SubPathExpr != "" {
		var err error
		if sub, err = expandSubPath(vm.SubPathExpr, expand); err != nil {
			return Mount{}, err
		}
	}
	if filepath.IsAbs(sub) || slices.Contains(strings.Split(sub, "/"), "..") {
		return Mount{}, fmt.Errorf("%w: sub-path %q must be relative and without \"..\"", ErrInvalid, sub)
	}
	if v.Image != nil {
		out.Image, out.Source = v.Name, sub
		return out, nil
	}
	if sub == "" {
		return out, nil
	}
	sub = path.Clean(sub) // "file/" names a file
	volume, target := out.Source, m.subPathTarget(pod, c.Name, i)
	out.Source = target
	if isFromObjects(v) {
		return out, pinObjectSubPath(volume, sub, out, fsGroup(pod))
	}
	err := m.patiently(target, remoteLimit, func() error {
		fsprobe.Await(volume, fsprobe.Stat)
		return pinSubPath(volume, sub, out, writable)
	})
	if errors.Is(err, ErrUnresponsive) {
		err = unresponsive(volume)
	}
	return out, err
}

func findVolume(pod *corev1.Pod, name string) *corev1.Volume {
	at := slices.IndexFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return v.Name == name })
	if at < 0 {
		return nil
	}
	return &pod.Spec.Volumes[at]
}

// subPathTarget is where a mount's sub-path is pinned.
func (m *Manager) subPathTarget(pod *corev1.Pod, container string, i int) string {
	return filepath.Join(m.memoryDir(string(pod.UID)), subPathDir, container, strconv.Itoa(i))
}

// expandSubPath expands one name after the other. One that comes to nothing
// would show what lies above the directory that was meant, often the whole
// volume.
func expandSubPath(expr string, expand func(string) (string, error)) (string, error) {
	names := strings.Split(expr, "/")
	for i, name := range names {
		value, err := expand(name)
		if err != nil {
			return "", fmt.Errorf("%w: subPathExpr %q: %w", ErrInvalid, expr, err)
		}
		if value != name && path.Clean("/"+value) == "/" {
			return "", fmt.Errorf("%w: subPathExpr %q: %s is %q, which names no directory", ErrInvalid, expr, name, value)
		}
		names[i] = value
	}
	return strings.Join(names, "/"), nil
}

// pinObjectSubPath pins a path of a volume that is made from objects. For a missing one the container gets
// an empty directory. That is made outside the volume, where it cannot hide a key that arrives later.
func pinObjectSubPath(volume, sub string, out Mount, gid *int64) error {
	if sub != "." && !isReserved(sub) {
		sub = dataLink + "/" + sub // a visible name may be a mount point
	}
	err := pinSubPath(volume, sub, out, false)
	if !errors.Is(err, errNoSubPath) {
		return err
	}
	if err := remakeTarget(out.Source, true); err != nil {
		return err
	}
	return setDirGroup(out.Source, gid)
}

// pinSubPath pins a path inside a volume by a mount of its own. Containers write
// what they like into a volume: links, FIFOs, devices. So the path is resolved
// inside of the volume, what it leads to is never opened, and the mount is made
// from the descriptor that was found: nothing can be swapped in between.
//
// A missing path is created as a directory if the volume is writable.
func pinSubPath(volume, sub string, out Mount, writable bool) error {
	target := out.Source
	if out.Bidirectional { // a restart keeps the pin: unmounting it could propagate
		if pinned, err := isMountPoint(target); pinned || err != nil {
			return err
		}
	}
	// The "/." asks for a directory: a FIFO in its place would not let go.
	root, err := os.OpenRoot(volume + "/.")
	if err != nil {
		return err
	}
	defer root.Close()
	if _, err := root.Stat(sub); errors.Is(err, fs.ErrNotExist) {
		if !writable {
			return fmt.Errorf("sub-path %q %w", sub, errNoSubPath)
		}
		if err := makeSubPath(root, sub); err != nil {
			return fmt.Errorf("make sub-path %q: %w", sub, err)
		}
	}
	fd, err := openInside(volume, sub, 0)
	if err != nil {
		return fmt.Errorf("sub-path %q: %w", sub, err)
	}
	defer unix.Close(fd)
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return fmt.Errorf("sub-path %q: %w", sub, err)
	}
	if err := remakeTarget(target, st.Mode&unix.S_IFMT == unix.S_IFDIR); err != nil {
		return err
	}
	source := "/proc/self/fd/" + strconv.Itoa(fd)
	if out.Follows || out.Bidirectional { // with what is mounted there already, as a peer of the volume
		err = unix.Mount(source, target, "", unix.MS_BIND|unix.MS_REC, "")
		if err == nil && out.Follows {
			err = unix.Mount("", target, "", unix.MS_SLAVE|unix.MS_REC, "")
		}
	} else {
		err = mountOver(source, target)
	}
	if err != nil {
		return fmt.Errorf("pin sub-path: %w", err)
	}
	return nil
}

// openInside returns a descriptor that only names what sub leads to. resolve has further flags for openat2.
func openInside(volume, sub string, resolve uint64) (int, error) {
	root, err := unix.Open(volume, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return -1, err
	}
	defer unix.Close(root)
	how := unix.OpenHow{Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_MAGICLINKS}
	how.Resolve |= resolve
	for range 100 {
		fd, err := unix.Openat2(root, sub, &how)
		if err != unix.EAGAIN { // something was renamed meanwhile
			return fd, err
		}
	}
	return -1, unix.EAGAIN
}

// makeSubPath makes the missing directories of a path. Each gets the mode of the volume's root, so that
// whoever may write to the volume may write to them.
func makeSubPath(root *os.Root, sub string) error {
	st, err := root.Stat(".")
	if err != nil {
		return err
	}
	dir := "."
	for name := range strings.SplitSeq(path.Clean(sub), "/") {
		dir = path.Join(dir, name)
		if _, err := root.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
			continue // any other error comes again with the next name
		}
		if err := root.MkdirAll(dir, 0o755); err != nil {
			return err
		}
		if err := root.Chmod(dir, st.Mode()&(os.ModePerm|os.ModeSetgid|os.ModeSticky)); err != nil {
			return err
		}
	}
	return nil
}

// remakeTarget makes an empty directory or file to mount something on. It never removes what
// is in the former one: that may be a mount that the kernel has waited for until now.
func remakeTarget(target string, dir bool) error {
	if err := unmountBelow(target); err != nil {
		return err
	}
	if err := os.Remove(target); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(target), 0o700); err != nil {
		return err
	}
	if dir {
		return os.Mkdir(target, 0o700)
	}
	return os.WriteFile(target, nil, 0o600)
}

func unmountBelow(path string) error { return mounts.Detach(path) }

func isMountPoint(path string) (bool, error) {
	points, err := mountPoints()
	return slices.Contains(points, filepath.Join(mounts.Resolve(filepath.Dir(path)), filepath.Base(path))), err
}

// mountPoints are the paths on which something is mounted. It asks nobody who may be dead, as
// the server of a file system that is mounted there.
func mountPoints() ([]string, error) {
	table, err := mounts.Table()
	points := make([]string, len(table))
	for i, m := range table {
		points[i] = m.Point
	}
	return points, err
}
