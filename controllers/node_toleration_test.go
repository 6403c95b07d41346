package controllers

import (
	"math"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

func TestTolerationSecondsDoNotOverflow(t *testing.T) {
	const longest = math.MaxInt32 * time.Second
	n := &nodeWork{world: &world{config: &Config{EvictionGrace: time.Minute}}}
	for seconds, want := range map[int64]time.Duration{math.MaxInt64: longest, 9_999_999_999: longest, -9_999_999_999: 0, 300: 5 * time.Minute} {
		pod := &corev1.Pod{Spec: corev1.PodSpec{Tolerations: []corev1.Toleration{{Operator: corev1.TolerationOpExists, TolerationSeconds: &seconds}}}}
		if got, _ := n.tolerance(pod, &corev1.Taint{Key: corev1.TaintNodeUnreachable, Effect: corev1.TaintEffectNoExecute}); got != want {
			t.Errorf("%d seconds: %v, want %v", seconds, got, want)
		}
	}
}
