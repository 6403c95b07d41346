package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

// ErrUncompared is returned until a restore has compared the copies of a claim, which may be at any moment.
var ErrUncompared = errors.New("`sheepctl cluster restore` has not compared the copies of its claim yet")

// ErrUnbound is returned while a claim has no volume yet: it gets one at any moment.
var ErrUnbound = errors.New("the PersistentVolumeClaim is not bound yet")

// ClaimName is the claim that a volume of a pod stands for, or "".
func ClaimName(pod *corev1.Pod, v *corev1.Volume) string { return wire.VolumeClaim(pod, v) }

// volumeOf returns the claim of a pod, and the volume that is bound to it.
func (m *Manager) volumeOf(
	ctx context.Context, pod *corev1.Pod, v *corev1.Volume,
) (*corev1.PersistentVolumeClaim, *corev1.PersistentVolume, error) {
	name := ClaimName(pod, v)
	claim, err := m.cfg.Claims.Claim(ctx, pod.Namespace, name)
	switch {
	case apierrors.IsNotFound(err):
		return nil, nil, fmt.Errorf("persistentvolumeclaim %q %w", name, ErrMissing)
	case err != nil:
		return nil, nil, err
	case v.Ephemeral != nil && !metav1.IsControlledBy(claim, pod):
		return nil, nil, fmt.Errorf("%w: persistentvolumeclaim %q was not created for the pod", ErrInvalid, name)
	case claim.Status.Phase != corev1.ClaimBound:
		return nil, nil, fmt.Errorf("persistentvolumeclaim %q is %s: %w", name, claim.Status.Phase, ErrUnbound)
	}
	volume, err := m.cfg.Claims.Volume(ctx, claim.Spec.VolumeName)
	if err != nil {
		return nil, nil, fmt.Errorf("volume of persistentvolumeclaim %q: %w", name, err)
	}
	if ref := volume.Spec.ClaimRef; ref == nil || ref.UID != claim.UID {
		return nil, nil, fmt.Errorf("%w: persistentvolume %s belongs to another claim than %q",
			ErrInvalid, volume.Name, name)
	}
	return claim, volume, nil
}

// bind shows source at path, without what is mounted below source: what is unmounted here
// later is never somebody else's.
func bind(source, path string) error {
	st, err := os.Stat(source)
	if err != nil {
		return err
	}
	if err := remakeTarget(path, st.IsDir()); err != nil {
		return err
	}
	return mountOver(source, path)
}

// mountOver shows source at target as well. What the machine mounts below source later appears
// there, too. As a slave, target keeps what happens there to itself: whoever unmounts all of it
// unmounts nothing of the machine's.
func mountOver(source, target string) error {
	if err := unix.Mount(source, target, "", unix.MS_BIND, ""); err != nil {
		return fmt.Errorf("mount %s: %w", source, err)
	}
	if err := unix.Mount("", target, "", unix.MS_SLAVE, ""); err != nil {
		return errors.Join(fmt.Errorf("mount %s as a slave: %w", source, err), unix.Unmount(target, unix.MNT_DETACH))
	}
	return nil
}

// directories is an fs.FS for WalkDir. Unlike Root.FS it takes names that are not UTF-8.
type directories struct{ root *os.Root }

func (d directories) Open(name string) (fs.File, error) {
	return d.root.OpenFile(name, os.O_RDONLY|unix.O_DIRECTORY, 0)
}

// giveToGroup lets a group use all files of a volume. Unless that is to be done always, it looks
// at the root first, which shows whether it was done before. The root comes last: if this ends early, the next pod begins again.
func giveToGroup(ctx context.Context, path string, gid int, always bool) error {
	// This keeps the mount busy. Otherwise an unstage could succeed while the clone still writes.
	busy, err := os.OpenFile(path, unix.O_PATH, 0)
	if err != nil {
		return err
	}
	defer busy.Close()
	// The clone has no submounts: those are somebody else's, and may be dead.
	bare, err := unix.OpenTree(unix.AT_FDCWD, path, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err != nil {
		return &os.PathError{Op: "open_tree", Path: path, Err: err}
	}
	defer unix.Close(bare)
	root, err := os.OpenRoot(fmt.Sprintf("/proc/self/fd/%d/.", bare))
	if err != nil {
		return err
	}
	defer root.Close()
	var st unix.Stat_t
	if err := unix.Fstat(bare, &st); err != nil {
		return err
	}
	if !always && rootMatches(&st, gid) {
		return nil
	}
	give := func(name string, info fs.FileInfo) error {
		if isGiven(info, gid) {
			return nil // a new ctime would make each backup read the file again
		}
		mode := info.Mode()
		if err := root.Lchown(name, -1, gid); err != nil || mode&fs.ModeSymlink != 0 {
			return err
		}
		// Changing the owner takes the set-user-ID bit away, and it stays away.
		mode = mode&(fs.ModePerm|fs.ModeSticky) | 0o660
		if st, err := root.Lstat(name); err != nil || st.IsDir() {
			mode |= 0o110 | fs.ModeSetgid
		}
		return root.Chmod(name, mode)
	}
	var skipped error // the first
	err = fs.WalkDir(directories{root}, ".", func(name string, d fs.DirEntry, err error) error {
		if ctx.Err() != nil || name == "." {
			return errors.Join(err, ctx.Err())
		}
		var info fs.FileInfo
		if err == nil {
			info, err = d.Info()
		}
		if err == nil {
			err = give(name, info)
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil // another pod has just removed it
		}
		if isRefusal(err) {
			skipped, err = cmp.Or(skipped, err), nil
		}
		return err
	})
	if err != nil {
		return err
	}
	info, err := root.Stat(".")
	if err != nil {
		return err
	}
	return cmp.Or(give(".", info), skipped)
}

// isRefusal reports whether a file system does not allow a change of group or mode, so that a
// retry is useless: root_squash, an ID that NFSv4 cannot map, a read-only or full volume.
func isRefusal(err error) bool {
	switch errno, _ := errors.AsType[unix.Errno](err); errno {
	case unix.EPERM, unix.EACCES, unix.EROFS, unix.EINVAL, unix.ENOTSUP, unix.ENOSYS, unix.ENOSPC, unix.EDQUOT:
		return true
	}
	return false
}
