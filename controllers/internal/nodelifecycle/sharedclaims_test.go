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

func TestWhatAnotherWriterShows(t *testing.T) {
	for name, test := range map[string]struct {
		replicas       int32
		readOnly, late bool
		want           cost
		peerRestarts   bool
	}{
		"beside several replicas":          {replicas: 2, want: seconds, peerRestarts: true},
		"beside an only replica":           {replicas: 1, want: wait, peerRestarts: true},
		"one that has come after the loss": {replicas: 2, late: true, want: wait},
		"a reader":                         {replicas: 2, readOnly: true, want: wait},
	} {
		t.Run(name, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				listsMany := func(v *corev1.PersistentVolumeSpec) {
					onNFS(v)
					v.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce, corev1.ReadWriteMany}
				}
				d, peer := shaped(c, claim(corev1.ReadWriteOnce, listsMany), replicas(test.replicas)), plantest.Deployment("backup", 1)
				peer.Spec.Template.Spec = *d.Spec.Template.Spec.DeepCopy()
				peer.Spec.Template.Spec.Containers[0].VolumeMounts[0].ReadOnly = test.readOnly
				peer.Spec.Template.Spec.NodeSelector = map[string]string{corev1.LabelHostname: "w3"}
				d.Spec.Template.Spec.NodeSelector = map[string]string{"role": "db"}
				giveRole := func(name string) {
					join(c, name)
					plantest.Edit(c, plantest.Node(name), func(n *corev1.Node) { n.Labels["role"] = "db" })
				}
				giveRole("w1")
				plantest.Create(c, d)
				runPods(c, "w1")
				giveRole("w2")
				join(c, "w3")
				if test.late {
					c.Judge("w1", wire.Lost)
					time.Sleep(5 * time.Second)
				}
				plantest.Create(c, peer)
				runPods(c, "w2", "w3")
				if got := costOfLosingW1(c, "w3"); got != test.want {
					t.Errorf("the loss costs %s, want %s", got, test.want)
				}
				plantest.Edit(c, peer, plantest.WithImage("v2"))
				reconcile(c, 0, "w2", "w3")
				if restarts := c.Placement()["w3"] == 2; restarts != test.peerRestarts {
					t.Errorf("after a release of the other application, the pods are on %v", c.Placement())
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
