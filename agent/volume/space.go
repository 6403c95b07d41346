package volume

import (
	"io"
	"io/fs"
	"os"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/base/fsprobe"
)

// spaceLimit is how long a file system may take to say how full it is.
const spaceLimit = 2 * time.Second

// Space is what a file system has, in bytes and in files.
type Space struct {
	Capacity, Available, Used   uint64
	Files, FilesFree, FilesUsed uint64
	Abnormal                    bool // as its CSI driver reports
}

// ClaimSpace asks the file systems of the claims that the pods have mounted here how full they
// are. A volume that is held to its size says that of itself. The answer is nil for a claim
// whose server does not answer soon, or has not answered an earlier call yet.
func (m *Manager) ClaimSpace(pods []*corev1.Pod) (map[types.NamespacedName]*Space, error) {
	mounts, err := mountPoints()
	if err != nil {
		return nil, err
	}
	paths := map[types.NamespacedName]string{}
	for _, pod := range pods {
		for i := range pod.Spec.Volumes {
			v := &pod.Spec.Volumes[i]
			path, name := m.path(pod, v), ClaimName(pod, v)
			if name != "" && slices.Contains(mounts, path) {
				paths[types.NamespacedName{Namespace: pod.Namespace, Name: name}] = path
			}
		}
	}
	var wg sync.WaitGroup
	var mu sync.Mutex
	out := map[types.NamespacedName]*Space{}
	reported := m.cfg.CSI.Stats()
	for claim, path := range paths {
		wg.Go(func() {
			s := reported[claim]
			space := &Space{Capacity: s.Bytes.Total, Available: s.Bytes.Available, Used: s.Bytes.Used,
				Files: s.Inodes.Total, FilesFree: s.Inodes.Available, FilesUsed: s.Inodes.Used}
			if space.Capacity == 0 {
				space = m.space(path)
			}
			if space != nil {
				space.Abnormal = s.Abnormal
			}
			mu.Lock()
			defer mu.Unlock()
			out[claim] = space
		})
	}
	wg.Wait()
	return out, nil
}

func (m *Manager) space(path string) *Space {
	space := &Space{}
	if m.patiently("space of "+path, spaceLimit, func() error { return space.measure(path) }) != nil {
		return nil
	}
	return space
}

// measure reads a file system's usage, or a raw block volume's size.
func (s *Space) measure(path string) error {
	fsprobe.Await(path, fsprobe.Statfs)
	if info, err := os.Stat(path); err == nil && info.Mode().Type() == fs.ModeDevice {
		device, err := os.Open(path)
		if err != nil {
			return err
		}
		defer device.Close()
		size, err := device.Seek(0, io.SeekEnd)
		s.Capacity = uint64(size)
		return err
	}
	var st unix.Statfs_t
	err := unix.Statfs(path, &st)
	block := uint64(st.Bsize)
	*s = Space{Capacity: st.Blocks * block, Available: st.Bavail * block, Used: (st.Blocks - st.Bfree) * block,
		Files: st.Files, FilesFree: st.Ffree, FilesUsed: st.Files - st.Ffree}
	return err
}
