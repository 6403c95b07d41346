package volume

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
)

var (
	errOutsideVolume = errors.New("the path leaves the volume; links must be relative and stay inside it")
	errNotRegular    = errors.New("not a regular file")
)

// ReadFile returns up to limit bytes of a regular file in one of the pod's emptyDir volumes. The
// error for a missing file is fs.ErrNotExist. It reads from the host's side, because the container
// that needs the file does not exist yet, and need not mount the volume.
//
// The pod controls the volume, and the agent reads as root. So the path may cross no mount and may not
// leave the volume, and the file is opened only when it is known to be neither a FIFO nor a device.
func (m *Manager) ReadFile(pod *corev1.Pod, volume, path string, limit int) ([]byte, error) {
	at := slices.IndexFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return v.Name == volume })
	if at < 0 || pod.Spec.Volumes[at].EmptyDir == nil {
		return nil, fmt.Errorf("%w: the pod has no such emptyDir", ErrInvalid)
	}
	fd, err := openInside(m.path(pod, &pod.Spec.Volumes[at]), "./"+path, unix.RESOLVE_NO_XDEV)
	if errors.Is(err, unix.EXDEV) {
		return nil, errOutsideVolume
	}
	if err != nil {
		return nil, err
	}
	defer unix.Close(fd)
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return nil, err
	}
	if st.Mode&unix.S_IFMT != unix.S_IFREG {
		return nil, errNotRegular
	}
	// Without O_NONBLOCK, a container that holds a lease on the file would stall the call.
	readable, err := unix.Open("/proc/self/fd/"+strconv.Itoa(fd), unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	file := os.NewFile(uintptr(readable), path)
	defer file.Close()
	return io.ReadAll(io.LimitReader(file, int64(limit)))
}
