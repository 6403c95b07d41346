package resource

import (
	"errors"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource/internal/podspec"
	"github.com/shepherd-project/shepherd/fsm"
)

// UseClasses is mutating admission for a new pod: it applies the RuntimeClass, the LimitRanges and the
// PriorityClass. See Refused for its errors. ErrPriority is the only error after which the pod is
// complete.
func UseClasses(d *Decoder, v *fsm.View, pod *corev1.Pod) error {
	if err := UseRuntime(d, v, pod); err != nil {
		return err
	}
	if err := UseLimits(d, v, pod); err != nil {
		return err
	}
	return UsePriority(d, v, pod)
}

// Refused reports whether an error is an admission rejection of the pod. All other errors are internal.
func Refused(err error) bool {
	return errors.Is(err, ErrNoAccount) || errors.Is(err, ErrRuntime) || errors.Is(err, ErrLimits) || errors.Is(err, ErrPriority) || errors.Is(err, errResize)
}

// TolerationSeconds rounds an eviction grace period up to seconds.
func TolerationSeconds(grace time.Duration) int64 {
	return int64((grace + time.Second - 1) / time.Second)
}

// AddDefaultTolerations is DefaultTolerationSeconds admission: it lets a new pod tolerate a not-ready
// or unreachable node for the grace period, unless it has such a toleration.
func AddDefaultTolerations(p *corev1.Pod, grace time.Duration) {
	podspec.AddDefaultTolerations(p, TolerationSeconds(grace))
}
