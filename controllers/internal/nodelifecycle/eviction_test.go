package nodelifecycle

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
)

func TestTolerationCountsFromThePodsArrival(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		plantest.Edit(c, c.ReadyNodes("w1")[0], func(n *corev1.Node) {
			n.Spec.Taints = []corev1.Taint{{Key: "evict", Effect: corev1.TaintEffectNoExecute}}
		})
		wait := func(d time.Duration) {
			time.Sleep(d)
			c.Heartbeat("w1")
			c.Settle(Plan)
		}
		wait(0)
		toleration := corev1.Toleration{Operator: "Exists", Effect: "NoExecute", TolerationSeconds: new(int64(45))}
		scheduled := plantest.Pod("scheduled", nil)
		scheduled.Spec.Tolerations = []corev1.Toleration{toleration}
		plantest.Create(c, scheduled)

		wait(time.Hour + 900*time.Millisecond)
		named := c.PodOn("named", "w1", toleration)
		plantest.Edit(c, scheduled, func(p *corev1.Pod) {
			p.Spec.NodeName = "w1"
			podutil.SetCondition(p, corev1.PodCondition{Type: corev1.PodScheduled, Status: "True"}, c.World().Timestamp())
		})
		wantEvicted := func(want bool) {
			t.Helper()
			for _, pod := range []*corev1.Pod{named, scheduled} {
				if got := plantest.Read(c, pod).DeletionTimestamp != nil; got != want {
					t.Errorf("pod %s is evicted: %t", pod.Name, got)
				}
			}
		}
		wait(45*time.Second - time.Millisecond)
		wantEvicted(false)
		wait(time.Second)
		wantEvicted(true)
	})
}

func TestNewPodWaitsForItsNodeToRegister(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		create := func(name, node string) *corev1.Pod {
			pod := plantest.Pod(name, nil)
			pod.Spec.NodeName = node
			return plantest.Create(c, pod)
		}
		early, misspelled := create("early", "w1"), create("misspelled", "w0")
		scheduled := create("scheduled", "deleted")
		plantest.Edit(c, scheduled, func(p *corev1.Pod) {
			podutil.SetCondition(p, corev1.PodCondition{Type: corev1.PodScheduled, Status: "True"}, c.World().Timestamp())
		})
		time.Sleep(registrationTimeout - time.Second)
		c.Settle(Plan)
		if !c.Exists(early) || !c.Exists(misspelled) {
			t.Fatal("a pod was removed before its node could register")
		}
		if c.Exists(scheduled) {
			t.Error("the pod of a deleted node stays")
		}
		c.ReadyNodes("w1")
		time.Sleep(time.Second)
		c.Settle(Plan)
		if !c.Exists(early) {
			t.Error("the pod was removed although its node has registered")
		}
		if c.Exists(misspelled) {
			t.Error("the pod of a node that never comes stays")
		}
	})
}
