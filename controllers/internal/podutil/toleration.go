package podutil

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"

	"github.com/shepherd-project/shepherd/api/resource"
)

// ToleratesLonger reports whether the pod has asked to stay on a failed node for longer than the grace.
func ToleratesLonger(pod *corev1.Pod, grace time.Duration) bool {
	return slices.ContainsFunc(pod.Spec.Tolerations, func(t corev1.Toleration) bool {
		tolerates := func(key string) bool {
			return t.ToleratesTaint(klog.Background(), &corev1.Taint{Key: key, Effect: corev1.TaintEffectNoExecute}, false)
		}
		return (t.TolerationSeconds == nil || *t.TolerationSeconds > resource.TolerationSeconds(grace)) &&
			(tolerates(corev1.TaintNodeUnreachable) || tolerates(corev1.TaintNodeNotReady))
	})
}
