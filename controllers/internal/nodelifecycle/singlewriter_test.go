package nodelifecycle

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
)

// afterLease is the heartbeat age at which a lease of 6 s has provably ended.
const afterLease = 12100 * time.Millisecond

func TestFencedPodOfALostNodeIsReplacedWhenItsLeaseEnds(t *testing.T) {
	onFencedNode(t, "6s", func(t *testing.T, c *plantest.Cluster, pod *corev1.Pod) {
		c.Judge("w1", wire.Lost)
		passTime(c, afterLease-time.Millisecond)
		if got := plantest.Read(c, pod); got.UID != pod.UID || got.DeletionTimestamp != nil {
			t.Fatal("deleted while it may still run")
		}
		p, err := Plan(c.World())
		if err != nil || p.After != time.Millisecond {
			t.Errorf("the next pass is after %v (%v), want 1ms", p.After, err)
		}
		passTime(c, time.Millisecond)
		if got := plantest.Read(c, pod); got.UID == pod.UID || got.Spec.NodeName != "" {
			t.Errorf("not replaced: %+v", got.ObjectMeta)
		}
		c.WantEvents("Fenced", 1, "terminated on node w1")
	})
}

func TestFencedPodsThatWaitForTheEviction(t *testing.T) {
	editPod := func(edit func(*corev1.Pod)) func(*plantest.Cluster, *corev1.Pod) {
		return func(c *plantest.Cluster, pod *corev1.Pod) { plantest.Edit(c, pod, edit) }
	}
	for name, setup := range map[string]func(*plantest.Cluster, *corev1.Pod){
		"its node is only unreachable": func(c *plantest.Cluster, _ *corev1.Pod) { c.Judge("w1", wire.Unreachable) },
		"its agent is back":            func(c *plantest.Cluster, _ *corev1.Pod) { c.Heartbeat("w1") },
		"its agent knows no leases": func(c *plantest.Cluster, _ *corev1.Pod) {
			plantest.Edit(c, plantest.Node("w1"), func(n *corev1.Node) { n.Status.DeclaredFeatures = nil })
		},
		"no quorum has the ages": func(c *plantest.Cluster, _ *corev1.Pod) { c.AgesErr = plantest.ErrNotLeading },
		"no other node takes pods": func(c *plantest.Cluster, _ *corev1.Pod) {
			plantest.Edit(c, plantest.Node("w2"), func(n *corev1.Node) { n.Spec.Unschedulable = true })
		},
		"it has no owner": editPod(func(p *corev1.Pod) { p.OwnerReferences = nil }),
		"it tolerates for longer": editPod(func(p *corev1.Pod) {
			p.Spec.Tolerations = []corev1.Toleration{{Key: corev1.TaintNodeUnreachable, Operator: corev1.TolerationOpExists, TolerationSeconds: new(int64(300))}}
		}),
		"its volume is local": func(c *plantest.Cluster, pod *corev1.Pod) {
			volume, claim := plantest.Volume("data", "", "1Gi"), plantest.Claim("data", "", "1Gi")
			volume.Spec.PersistentVolumeSource, claim.Spec.VolumeName = corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{Path: "/data"}}, "data"
			volume.Spec.NodeAffinity = &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{
				MatchExpressions: []corev1.NodeSelectorRequirement{{Key: corev1.LabelHostname, Operator: corev1.NodeSelectorOpIn, Values: []string{"w1"}}}}}}}
			plantest.Create(c, volume)
			plantest.Create(c, claim)
			plantest.Edit(c, pod, func(p *corev1.Pod) { p.Spec.Volumes = plantest.PodWithClaim("", "data").Spec.Volumes })
		},
	} {
		t.Run(name, func(t *testing.T) {
			onFencedNode(t, "6s", func(t *testing.T, c *plantest.Cluster, pod *corev1.Pod) {
				c.Judge("w1", wire.Lost)
				time.Sleep(2 * afterLease)
				setup(c, pod)
				c.Heartbeat("w2")
				c.Settle(Plan)
				if got := plantest.Read(c, pod); got.DeletionTimestamp != nil {
					t.Error("deleted early")
				}
			})
		})
	}
}
