package nodelifecycle

import (
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
)

func TestReplicasThatShareAReadWriteOnceClaimAreReplaced(t *testing.T) {
	for name, strategy := range map[string]shape{"RollingUpdate": replicas(3), "Recreate": recreate} {
		t.Run(name, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				join(c, "w1", "w2", "w3")
				plantest.Create(c, shaped(c, claim(corev1.ReadWriteOnce, onNFS), replicas(3), strategy))
				runPods(c, "w1", "w2", "w3")
				c.WantPlacement("w1:1 w2:1 w3:1")
				c.Judge("w1", wire.Lost)
				reconcile(c, 0, "w2", "w3")
				for _, pod := range c.Pods("default") { // no pod is left that could show the sharing
					if pod.Spec.NodeName == "w1" {
						c.MustApply((&plan.Change{}).Delete(pod, time.Now()))
					} else {
						c.MustApply((&plan.Change{}).Remove(pod))
					}
				}
				reconcile(c, 0, "w2", "w3")
				if at := c.Placement(); at["w2"]+at["w3"] != 3 {
					t.Errorf("the pods are on %v", at)
				}
				returnW1(c)
				if record, has := plantest.Read(c, plantest.Node("w1")).Annotations[resource.AnnotationSharedClaims]; has {
					t.Errorf("after its return, the node still has the record %q", record)
				}
			})
		})
	}
}

func TestWhoShowsThatAClaimHasSeveralWriters(t *testing.T) {
	type template = corev1.PodTemplateSpec
	deployment := func(t template) plan.Object {
		d := plantest.Deployment("other", 1)
		d.Spec.Template.Spec = t.Spec
		return d
	}
	for name, test := range map[string]struct {
		peer func(template) plan.Object
		late bool
		want cost
	}{
		"another application":              {peer: deployment, want: seconds},
		"one that has come after the loss": {peer: deployment, late: true, want: wait},
		"a reader": {peer: func(t template) plan.Object {
			t.Spec.Containers[0].VolumeMounts[0].ReadOnly = true
			return deployment(t)
		}, want: wait},
		"a backup Job": {peer: func(t template) plan.Object {
			j := plantest.Job("backup", plantest.JobSpec(1, 1))
			t.Spec.RestartPolicy = corev1.RestartPolicyNever
			j.Spec.Template.Spec = t.Spec
			return j
		}, want: wait},
		"a pod for debugging": {peer: func(t template) plan.Object {
			pod := plantest.Pod("debug", nil)
			pod.Spec = t.Spec
			return pod
		}, want: wait},
	} {
		t.Run(name, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				listsMany := func(v *corev1.PersistentVolumeSpec) {
					onNFS(v)
					v.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce, corev1.ReadWriteMany}
				}
				d := shaped(c, claim(corev1.ReadWriteOnce, listsMany))
				peer := *d.Spec.Template.DeepCopy()
				peer.Spec.NodeSelector = map[string]string{corev1.LabelHostname: "w3"}
				runOnW1(c, d)
				join(c, "w3")
				if test.late {
					c.Judge("w1", wire.Lost)
					time.Sleep(5 * time.Second)
				}
				plantest.Create(c, test.peer(peer))
				runPods(c, "w3")
				c.WantPlacement("w1:1 w3:1")
				plantest.Edit(c, plantest.Node("w3"), func(n *corev1.Node) { n.Spec.Unschedulable = true })
				if got := costOfLosingW1(c); got != test.want {
					t.Errorf("the loss costs %s, want %s", got, test.want)
				}
			})
		})
	}
}

func TestNextRevisionDoesNotShowThatAnOnlyReplicaMayRunTwice(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		d := shaped(c, claim(corev1.ReadWriteOnce, onNFS), func(_ *plantest.Cluster, d *appsv1.Deployment) { d.Spec.MinReadySeconds = 300 })
		old := runOnW1(c, d)
		reconcile(c, 6*time.Minute, "w1", "w2")
		plantest.Edit(c, d, plantest.WithImage("v2"))
		runPods(c, "w1", "w2")
		c.WantPlacement("w1:1 w2:1")
		loseW1(c)
		if got := outcomeOf(c, old); got != terminating {
			t.Errorf("the old pod is %s", got)
		}
	})
}
