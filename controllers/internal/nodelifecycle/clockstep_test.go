package nodelifecycle

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
)

// TestStepsDoNotMoveEvictions: a lost node's pod goes after 100 s, wherever the step falls.
//
//gate:proves clock-jumps
func TestStepsDoNotMoveEvictions(t *testing.T) {
	plantest.ForEachStep(t, func(t *testing.T, by time.Duration) {
		for _, before := range []int{0, 20, 60} {
			withNodes(t, 3, func(o outageTest) {
				o.during(before, "w1", "w2")
				o.StepTime(by)
				o.during(95-before, "w1", "w2")
				o.wantPods(3)
				o.during(10, "w1", "w2")
				o.wantPods(2)
			})
		}
	})
}

func TestStepsDoNotMoveTolerations(t *testing.T) {
	plantest.ForEachStep(t, func(t *testing.T, by time.Duration) {
		withNodes(t, 1, func(o outageTest) {
			plantest.Edit(o.Cluster, plantest.Node("w1"), func(n *corev1.Node) {
				n.Spec.Taints = []corev1.Taint{{Key: "drain", Effect: corev1.TaintEffectNoExecute}}
			})
			o.during(100, "w1")
			o.StepTime(by)
			o.during(195, "w1")
			o.wantPods(1)
			o.during(15, "w1")
			o.wantPods(0)
		}, corev1.Toleration{Key: "drain", Operator: corev1.TolerationOpExists, TolerationSeconds: ptr.To[int64](300)})
	})
}

func TestStepsDoNotMoveFencing(t *testing.T) {
	plantest.ForEachStep(t, func(t *testing.T, by time.Duration) {
		onFencedNode(t, "120s", func(t *testing.T, c *plantest.Cluster, pod *corev1.Pod) {
			passTime(c, 40*time.Second)
			c.StepTime(by)
			passTime(c, 97*time.Second)
			if plantest.Read(c, pod).UID != pod.UID {
				t.Fatal("replaced while it may still run")
			}
			passTime(c, time.Second)
			if plantest.Read(c, pod).UID == pod.UID {
				t.Error("not replaced")
			}
		})
	})
}
