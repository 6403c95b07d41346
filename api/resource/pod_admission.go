package resource

import (
	"errors"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource/internal/podspec"
	"github.com/shepherd-project/shepherd/fsm"
)

// UseClasses fills in what a new pod has from its classes and from the limits of its
// namespace. The error says why the pod is refused: see Refused. Only after an ErrPriority
// the pod is complete.
func UseClasses(d *Decoder, v *fsm.View, pod *corev1.Pod) error {
	if err := UseRuntime(d, v, pod); err != nil {
		return err
	}
	if err := UseLimits(d, v, pod); err != nil {
		return err
	}
	return UsePriority(d, v, pod)
}

// Refused reports whether an error is about what a pod asks for. All others are the
// server's.
func Refused(err error) bool {
	return errors.Is(err, ErrNoAccount) || errors.Is(err, ErrRuntime) || errors.Is(err, ErrLimits) || errors.Is(err, ErrPriority) || errors.Is(err, errResize)
}

// TolerationSeconds is an eviction grace period as a toleration states it: rounded up.
func TolerationSeconds(grace time.Duration) int64 {
	return int64((grace + time.Second - 1) / time.Second)
}

// AddDefaultTolerations states how long a new pod stays on a node that is not ready or not
// reachable, unless it says so itself.
func AddDefaultTolerations(p *corev1.Pod, grace time.Duration) {
	podspec.AddDefaultTolerations(p, TolerationSeconds(grace))
}
