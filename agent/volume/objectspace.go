package volume

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
)

// Invariant: the files of Secrets and tokens are never swapped out. They are on a tmpfs with noswap. A kernel without
// that option gets a ramfs, whose pages are unevictable in the same way. A ramfs has no size, so objectSpace counts.

// hasNoswap asks the kernel once whether a tmpfs can be kept out of swap, as since Linux 6.4.
var hasNoswap = sync.OnceValue(func() bool { return !refusesTmpfsFlag("noswap") })

// refusesTmpfsFlag mounts nothing, and unlike a failed mount leaves no error in the kernel's log.
func refusesTmpfsFlag(flag string) bool {
	tmpfs, err := unix.Fsopen("tmpfs", unix.FSOPEN_CLOEXEC)
	if err != nil {
		return false // each mount then finds out
	}
	defer unix.Close(tmpfs)
	return errors.Is(unix.FsconfigSetFlag(tmpfs, flag), unix.EINVAL)
}

// mountObjectSpace mounts the file system for a pod's volumes that are made from objects.
func mountObjectSpace(pod *corev1.Pod, dir string) error {
	const source, mode = "shepherd-volumes", "mode=0755"
	options := fmt.Sprintf("%s,size=%d", mode, memoryBytes)
	// A user namespace needs idmapped mounts, which ramfs lacks. Only Linux 6.3 has them for tmpfs, and no noswap.
	if pod.Spec.HostUsers != nil && !*pod.Spec.HostUsers {
		return mountTmpfs(source, dir, 0, options)
	}
	if hasNoswap() {
		err := unix.Mount(source, dir, "tmpfs", memoryFlags, options+",noswap")
		if !errors.Is(err, unix.EINVAL) {
			return err
		}
	}
	return unix.Mount(source, dir, "ramfs", memoryFlags, mode)
}

// objectSpace writes a pod's volumes that are made from objects, within memoryBytes. It is for one call of Setup.
type objectSpace struct {
	m        *Manager
	pod      *corev1.Pod
	measured bool
	used     int64 // in bytes, of all those volumes
}

// write makes a volume show exactly these files. It returns errNoPlace if they do not fit beside the present ones.
func (s *objectSpace) write(dir string, files map[string]file) error {
	if same(filepath.Join(dir, dataLink), files) {
		return nil
	}
	if err := s.measure(); err != nil {
		return err
	}
	var needed int64
	for _, f := range files {
		needed += memoryOfFile(int64(len(f.data)))
	}
	if s.used+needed > memoryBytes {
		return errNoPlace
	}
	before, err := memoryUsedBy(dir)
	if err != nil {
		return err
	}
	failure := writePayload(dir, files, fsGroup(s.pod))
	if errors.Is(failure, unix.ENOSPC) {
		failure = errNoPlace
	}
	after, err := memoryUsedBy(dir)
	s.used += after - before
	return errors.Join(failure, err)
}

func (s *objectSpace) measure() error {
	if s.measured {
		return nil
	}
	var sum int64
	for i := range s.pod.Spec.Volumes {
		v := &s.pod.Spec.Volumes[i]
		if !isFromObjects(v) || checkName(v.Name) != nil {
			continue
		}
		used, err := memoryUsedBy(s.m.path(s.pod, v))
		if err != nil {
			return err
		}
		sum += used
	}
	s.used, s.measured = sum, true
	return nil
}

// memoryUsedBy counts the files below a directory, which need not exist.
func memoryUsedBy(dir string) (bytes int64, err error) {
	err = filepath.WalkDir(dir, func(_ string, entry fs.DirEntry, err error) error {
		var info fs.FileInfo
		if err == nil && entry.Type().IsRegular() {
			info, err = entry.Info()
		}
		if info != nil {
			bytes += memoryOfFile(info.Size())
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	})
	return bytes, err
}

// memoryOfFile counts whole pages, and one for an empty file too: on a ramfs, the link to each file takes a page.
func memoryOfFile(bytes int64) int64 {
	page := int64(os.Getpagesize())
	return max(1, (bytes+page-1)/page) * page
}
