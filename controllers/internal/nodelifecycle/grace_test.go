package nodelifecycle

import (
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/controllers/internal/nodeutil"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/controllers/internal/statefulset"
)

// outageTest has nodes w1, w2, ... with one pod each, named after its node.
type outageTest struct{ *plantest.Cluster }

func withNodes(t *testing.T, count int, test func(o outageTest), tolerations ...corev1.Toleration) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		for i := range count {
			name := fmt.Sprintf("w%d", i+1)
			c.ReadyNodes(name)
			replicaOn(c, name, name, tolerations...)
		}
		c.Settle(Plan)
		test(outageTest{c})
	})
}

// replicaOn runs a pod that a controller would replace, so that it is evicted at the usual time.
func replicaOn(c *plantest.Cluster, name, node string, tolerations ...corev1.Toleration) *corev1.Pod {
	return plantest.Edit(c, c.PodOn(name, node, tolerations...), func(p *corev1.Pod) {
		p.OwnerReferences = []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: "ReplicaSet", Name: name, UID: "set", Controller: new(true)}}
	})
}

// during lets seconds pass, in which only the named nodes are up.
func (o outageTest) during(seconds int, up ...string) {
	for range seconds / 5 {
		time.Sleep(5 * time.Second)
		o.Heartbeat(up...)
		for _, name := range up {
			if node := plantest.Read(o.Cluster, plantest.Node(name)); nodeutil.ReadyStatus(node) != corev1.ConditionTrue {
				plantest.Edit(o.Cluster, node, plantest.AsReady)
			}
		}
		// Chains run concurrently: a pod's eviction may overtake its node's update.
		p, err := Plan(o.World())
		if err != nil {
			o.T.Fatal(err)
		}
		for _, cmd := range plantest.Commands(p) {
			if cmd.Ops[0].Key.Resource == res.Pods {
				o.Apply(&plan.Change{Pre: cmd.Pre, Ops: cmd.Ops})
			}
		}
		o.Settle(Plan)
	}
}

func (o outageTest) wantPods(want int) {
	o.T.Helper()
	if got := len(o.ActivePods("default")); got != want {
		o.T.Fatalf("%d pods are left, want %d", got, want)
	}
}

func (o outageTest) notReady(name string) {
	plantest.Edit(o.Cluster, plantest.Node(name), func(n *corev1.Node) { n.Status.Conditions[0].Status = corev1.ConditionFalse })
}

func (o outageTest) outOfService(name string, effect corev1.TaintEffect) {
	plantest.Edit(o.Cluster, plantest.Node(name), func(n *corev1.Node) {
		n.Spec.Taints = append(n.Spec.Taints, corev1.Taint{Key: corev1.TaintNodeOutOfService, Effect: effect})
	})
	o.Settle(Plan)
}

func TestHealingEvictsNothing(t *testing.T) {
	for name, outage := range map[string]func(o outageTest){
		"all at once": func(o outageTest) { o.during(110) },
		"staggered boot under changing leaders": func(o outageTest) {
			o.during(600)
			o.during(90, "w1")
			o.Start = time.Now()
			o.during(90, "w1", "w2")
		},
		"a new node comes first": func(o outageTest) {
			o.during(600)
			o.ReadyNodes("new")
			o.during(90, "new")
		},
		"a heartbeat between two cuts": func(o outageTest) {
			o.during(90, "w1", "w2")
			o.Heartbeat("w3")
			o.during(90, "w1", "w2")
		},
		"the grace ran out without a leader": func(o outageTest) {
			o.notReady("w2")
			o.during(5, "w1", "w3")
			time.Sleep(time.Hour)
			o.Start = time.Now()
			o.Heartbeat("w2", "w3") // restarted servers count from their start
			o.during(90, "w1")
		},
		"all say that they are not ready": func(o outageTest) {
			for _, name := range []string{"w1", "w2", "w3"} {
				o.notReady(name)
			}
			for range 10 {
				o.Heartbeat("w1", "w2", "w3")
				o.during(20)
			}
			o.during(10, "w1")
		},
	} {
		t.Run(name, func(t *testing.T) {
			withNodes(t, 3, func(o outageTest) {
				outage(o)
				o.during(200, "w1", "w2", "w3")
				o.wantPods(3)
			})
		})
	}
}

func TestHealingSparesPodsWithoutTolerance(t *testing.T) {
	withNodes(t, 2, func(o outageTest) {
		o.during(10, "w1") // heartbeats are out of step
		o.during(110)
		o.during(20, "w1")
		o.during(60, "w1", "w2")
		time.Sleep(time.Hour) // the servers were cut off, too
		o.Start = time.Now()
		o.during(20, "w1")
		o.during(60, "w1", "w2")
		o.wantPods(2)
		o.during(40, "w1")
		o.wantPods(1)
	}, corev1.Toleration{Operator: corev1.TolerationOpExists, Effect: corev1.TaintEffectNoExecute, TolerationSeconds: ptr.To[int64](0)})
}

func TestDeadNodeIsEvictedAfterTheHealing(t *testing.T) {
	withNodes(t, 4, func(o outageTest) {
		o.during(300)
		o.during(20, "w1", "w2", "w3")
		o.during(50, "w1", "w2") // w3 flaps
		o.Start = time.Now()
		o.during(30, "w1", "w2", "w3")
		o.wantPods(4)
		o.during(5, "w1", "w2", "w3")
		o.wantPods(3)
	})
}

func TestEvictionSlowsDownWhenMostNodesAreLost(t *testing.T) {
	withNodes(t, 4, func(o outageTest) {
		for left := 4; left > 1; left-- {
			o.during(95, "w1")
			o.wantPods(left)
			o.Start = time.Now()
			o.during(5, "w1")
			o.wantPods(left - 1)
		}
		o.WantEvents("EvictionDelayed", 2, "most nodes are lost")
	})
	withNodes(t, 4, func(o outageTest) {
		o.during(100, "w1", "w2")
		o.wantPods(2)
	})
}

func TestOutOfServiceReleasesPods(t *testing.T) {
	withNodes(t, 1, func(o outageTest) {
		c := o.Cluster
		plantest.Create(c, plantest.StatefulSet("db", 1))
		c.Settle(statefulset.Plan)
		db := plantest.Edit(c, plantest.Pod("db-0", nil), func(p *corev1.Pod) { p.Spec.NodeName = "w1" })
		job := plantest.Edit(c, c.PodOn("job", "w1"), func(p *corev1.Pod) { p.Finalizers = []string{"example.com/count"} })
		tolerant, ending := c.PodOn("tolerant", "w1", corev1.Toleration{Operator: corev1.TolerationOpExists}), c.PodOn("ending", "w1")
		plantest.Remove(c, ending)
		o.outOfService("w1", corev1.TaintEffectNoSchedule)
		if !c.Exists(ending) {
			o.T.Error("force deleted on a Ready node")
		}
		o.during(40)
		o.wantPods(4)
		if c.Exists(ending) {
			o.T.Error("the terminating pod stays")
		}
		o.outOfService("w1", corev1.TaintEffectNoExecute)
		o.wantPods(1)
		if job = plantest.Read(c, job); c.Exists(db) || !c.Exists(tolerant) || job.Status.Phase != corev1.PodFailed || *job.DeletionGracePeriodSeconds != 0 {
			o.T.Errorf("db-0 exists: %v, the tolerant pod: %v; the pod with a finalizer is %s", c.Exists(db), c.Exists(tolerant), job.Status.Phase)
		}
	})
	onFencedNode(t, "60s", func(t *testing.T, c *plantest.Cluster, pod *corev1.Pod) {
		o := outageTest{c}
		o.during(40)
		o.outOfService("w1", corev1.TaintEffectNoExecute)
		o.during(30)
		if !c.Exists(pod) {
			t.Error("a fenced pod was released before its lease ended")
		}
		o.during(5)
		if c.Exists(pod) {
			t.Error("the fenced pod stays")
		}
	})
}
