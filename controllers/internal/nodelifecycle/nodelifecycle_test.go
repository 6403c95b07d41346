package nodelifecycle

import (
	"errors"
	"fmt"
	"math"
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/garbage"
	"github.com/shepherd-project/shepherd/controllers/internal/nodeutil"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/controllers/internal/scheduling"
)

func hasTaint(node *corev1.Node, key string, effect corev1.TaintEffect) bool {
	for _, taint := range node.Spec.Taints {
		if taint.Key == key && taint.Effect == effect {
			return true
		}
	}
	return false
}

func TestEveryNodeGetsItsOwnRange(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		for i := range 5 {
			c.ReadyNodes(fmt.Sprintf("w%d", i))
		}
		c.Settle(Plan)
		seen := map[string]bool{}
		for _, node := range plantest.All[*corev1.Node](c, res.Nodes, "") {
			cidr := node.Spec.PodCIDR
			if cidr == "" || seen[cidr] || len(node.Spec.PodCIDRs) != 1 || c.Store.View().Get(resource.PodCIDRKey(cidr)) == nil {
				t.Errorf("node %s has range %q", node.Name, cidr)
			}
			seen[cidr] = true
		}
		if !seen["10.42.0.0/24"] || !seen["10.42.4.0/24"] {
			t.Errorf("ranges %v", seen)
		}
		// A range comes free with its node, and is given out again.
		plantest.Remove(c, plantest.Node("w1"))
		c.Settle(garbage.Plan)
		c.ReadyNodes("new")
		c.Settle(Plan)
		if cidr := plantest.Read(c, plantest.Node("new")).Spec.PodCIDR; cidr != "10.42.1.0/24" {
			t.Errorf("the new node has %q", cidr)
		}
	})
}

func TestRangesRunOut(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		c.Config.NodeMask = 17 // two ranges
		c.ReadyNodes("a", "b", "c")
		p, err := Plan(c.World())
		if err != nil {
			t.Fatal(err)
		}
		if len(p.Problems) != 1 || !errors.Is(p.Problems[0], errNoPodCIDR) {
			t.Errorf("problems %v", p.Problems)
		}
	})
}

// TestPressureKeepsPodsAway: new pods rather go elsewhere than to a node that had to evict one.
func TestPressureKeepsPodsAway(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		node := c.ReadyNodes("w1")[0]
		for _, status := range []corev1.ConditionStatus{corev1.ConditionTrue, corev1.ConditionFalse} {
			plantest.Edit(c, node, func(n *corev1.Node) {
				n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}, {Type: corev1.NodeDiskPressure, Status: status}}
			})
			c.Settle(Plan)
			if got := plantest.Read(c, node); hasTaint(got, corev1.TaintNodeDiskPressure, corev1.TaintEffectPreferNoSchedule) != (status == corev1.ConditionTrue) {
				t.Errorf("disk pressure %s: taints %v", status, got.Spec.Taints)
			}
		}
	})
}

func TestNodeDiesAndComesBack(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		node := c.ReadyNodes("w1", "w2")[0]
		pod := c.PodOn("web", "w1")
		c.Settle(Plan)
		time.Sleep(39 * time.Second)
		c.Heartbeat("w2")
		c.Settle(Plan)
		if got := plantest.Read(c, node); nodeutil.ReadyStatus(got) != corev1.ConditionTrue || len(got.Spec.Taints) != 0 {
			t.Fatalf("judged before its time: %v %v", nodeutil.ReadyStatus(got), got.Spec.Taints)
		}
		p, err := Plan(c.World())
		if err != nil || p.After != time.Second {
			t.Errorf("next look after %v, %v; want 1 s", p.After, err)
		}
		time.Sleep(time.Second)
		c.Settle(Plan)
		got := plantest.Read(c, node)
		if nodeutil.ReadyStatus(got) != corev1.ConditionUnknown || got.Status.Conditions[0].Reason != "NodeStatusUnknown" ||
			!hasTaint(got, corev1.TaintNodeUnreachable, corev1.TaintEffectNoSchedule) ||
			!hasTaint(got, corev1.TaintNodeUnreachable, corev1.TaintEffectNoExecute) {
			t.Errorf("after 40 s: %+v %+v", got.Status.Conditions, got.Spec.Taints)
		}
		if podutil.Ready(plantest.Read(c, pod)) {
			t.Error("its pod still counts as ready")
		}
		c.WantEvents("NodeNotReady", 1, "Node w1 node-controller x1")
		c.Heartbeat("w1")
		c.Settle(Plan)
		if nodeutil.ReadyStatus(plantest.Read(c, node)) != corev1.ConditionUnknown {
			t.Error("made ready by a heartbeat alone")
		}
		plantest.Edit(c, node, plantest.AsReady)
		c.Settle(Plan)
		if got := plantest.Read(c, node); len(got.Spec.Taints) != 0 {
			t.Errorf("taints of a node that is back: %v", got.Spec.Taints)
		}
		if !c.Exists(pod) {
			t.Error("its pod was evicted")
		}
	})
}

func TestNoNodeIsJudgedWithoutAges(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		node := c.ReadyNodes("w1", "w2")[0]
		pod := c.PodOn("web", "w1")
		c.Settle(Plan)
		c.AgesErr = errors.New("no majority")
		time.Sleep(time.Hour)
		c.Settle(Plan)
		if nodeutil.ReadyStatus(plantest.Read(c, node)) != corev1.ConditionTrue || !c.Exists(pod) {
			t.Error("judged in the dark")
		}
	})
}

func TestNodeWithoutAgeCountsFromTheStartOfTheTerm(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		node := c.ReadyNodes("w1")[0]
		time.Sleep(time.Hour)
		c.Settle(Plan) // dead by now
		plantest.Edit(c, node, plantest.AsReady)
		delete(c.LastHeartbeat, "w1")
		c.Start = time.Now() // a new leader that knows nothing
		c.Settle(Plan)
		if nodeutil.ReadyStatus(plantest.Read(c, node)) != corev1.ConditionTrue {
			t.Error("declared dead by a leader that has not waited")
		}
		time.Sleep(40 * time.Second)
		c.Settle(Plan)
		if nodeutil.ReadyStatus(plantest.Read(c, node)) != corev1.ConditionUnknown {
			t.Error("not declared dead after the grace period")
		}
	})
}

func TestNewNodeIsNotDeadBeforeItsFirstHeartbeat(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		c.Heartbeat("w1") // as a server reports it that has had no heartbeat since it started
		time.Sleep(time.Hour)
		node := plantest.Edit(c, plantest.Create(c, plantest.Node("w1")), plantest.AsReady)
		c.Settle(Plan)
		if nodeutil.ReadyStatus(plantest.Read(c, node)) != corev1.ConditionTrue {
			t.Error("declared dead when it was created")
		}
	})
}

func TestEviction(t *testing.T) {
	unreachable := func(seconds *int64) corev1.Toleration {
		return corev1.Toleration{Key: corev1.TaintNodeUnreachable, Operator: corev1.TolerationOpExists,
			Effect: corev1.TaintEffectNoExecute, TolerationSeconds: seconds}
	}
	for _, test := range []struct {
		name        string
		tolerations []corev1.Toleration
		staysFor    time.Duration // after the taint; 0: for good
	}{
		{"plain", nil, time.Minute},
		{"short", []corev1.Toleration{unreachable(ptr.To[int64](10))}, 10 * time.Second},
		{"long", []corev1.Toleration{unreachable(ptr.To[int64](300))}, 300 * time.Second},
		{"forever", []corev1.Toleration{unreachable(nil)}, 0},
	} {
		t.Run(test.name, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				c.ReadyNodes("w1", "w2")
				pod := replicaOn(c, "web", "w1", test.tolerations...)
				c.Settle(Plan)
				pass := func(d time.Duration) {
					time.Sleep(d)
					c.Heartbeat("w2")
					c.Settle(Plan)
				}
				pass(40 * time.Second)
				if test.staysFor == 0 {
					pass(time.Hour)
					if !c.Exists(pod) {
						t.Error("evicted though it tolerates the taint")
					}
					return
				}
				pass(test.staysFor - time.Second)
				if !c.Exists(pod) {
					t.Fatal("evicted too early")
				}
				pass(time.Second)
				if c.Exists(pod) {
					t.Error("not evicted")
				}
				c.WantEvents("TaintManagerEviction", 1, "node w1 stopped sending heartbeats")
			})
		})
	}
}

func TestEvictionKeepsTheWholeGrace(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		time.Sleep(400 * time.Millisecond) // the taint comes between two whole seconds
		c.ReadyNodes("w1", "w2")
		pod := replicaOn(c, "web", "w1")
		c.Settle(Plan)
		pass := func(d time.Duration) {
			time.Sleep(d)
			c.Heartbeat("w2")
			c.Settle(Plan)
		}
		pass(40 * time.Second)
		pass(time.Minute - 100*time.Millisecond)
		if !c.Exists(pod) {
			t.Error("evicted before its grace was over")
		}
		pass(time.Second)
		if c.Exists(pod) {
			t.Error("not evicted")
		}
	})
}

func TestNobodyIsEvictedWhileNoNodeIsReady(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		c.ReadyNodes("w1", "w2")
		pod := replicaOn(c, "web", "w1")
		for range 10 {
			time.Sleep(time.Minute)
			c.Settle(Plan)
		}
		if !c.Exists(pod) {
			t.Error("evicted from a cluster without a ready node")
		}
	})
}

func TestNoExecuteTaintOfAUserEvictsGracefully(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		node := c.ReadyNodes("w1")[0]
		pod := replicaOn(c, "web", "w1")
		plantest.Edit(c, node, func(n *corev1.Node) {
			n.Spec.Taints = []corev1.Taint{{Key: "drain", Effect: corev1.TaintEffectNoExecute}}
		})
		c.Settle(Plan)
		got := plantest.Read(c, pod)
		if got.DeletionTimestamp == nil || podutil.Condition(got, corev1.DisruptionTarget) == nil {
			t.Errorf("pod %+v", got.ObjectMeta)
		}
		c.WantEvents("TaintManagerEviction", 1, "node w1 has a taint that it does not tolerate")
		plantest.Edit(c, node, func(n *corev1.Node) { n.Spec.Unschedulable = true })
		c.Settle(Plan)
		if !hasTaint(plantest.Read(c, node), corev1.TaintNodeUnschedulable, corev1.TaintEffectNoSchedule) {
			t.Error("a cordoned node has no taint")
		}
	})
}

func TestPodsOfRemovedNodesGo(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		node := c.ReadyNodes("w1")[0]
		pod := replicaOn(c, "web", "w1")
		c.Settle(Plan)
		plantest.Remove(c, node)
		c.Settle(Plan)
		if c.Exists(pod) {
			t.Error("the pod outlived its node")
		}
	})
}

func TestLeasesAreRenewedInBatches(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		plantest.Create(c, plantest.Namespace(leaseNamespace))
		names := []string{"w1", "w2", "w3"}
		for _, node := range c.ReadyNodes(names...) {
			plantest.Edit(c, node, func(n *corev1.Node) { n.Status.NodeInfo.ContainerRuntimeVersion = "shepherd://1" })
		}
		theirs := c.ReadyNodes("virtual")[0]
		c.Settle(Plan)
		if c.Exists(&coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Namespace: leaseNamespace, Name: theirs.Name}}) {
			t.Error("the lease of a node that another program runs was taken")
		}
		before := len(c.Proposed)
		for range 60 { // ten minutes
			time.Sleep(10 * time.Second)
			c.Heartbeat("w1", "w2")
			c.Plan(Plan)
		}
		writes := 0
		for _, cmd := range c.Proposed[before:] {
			if cmd.Ops[0].Key.Resource == res.Leases {
				writes++
			}
		}
		if writes != 10 {
			t.Errorf("%d commands for leases in ten minutes, want 10", writes)
		}
		lease := plantest.Read(c, &coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Namespace: leaseNamespace, Name: "w3"}})
		if age := time.Since(lease.Spec.RenewTime.Time); age < 9*time.Minute {
			t.Errorf("the lease of a dead node was renewed %v ago", age)
		}
	})
}

func TestSchedulingBindsOnceAndSaysWhyNot(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		pod := plantest.Create(c, plantest.Pod("web", nil))
		c.SettleNew(scheduling.NewPlanner)
		condition := podutil.Condition(plantest.Read(c, pod), corev1.PodScheduled)
		if condition == nil || condition.Reason != corev1.PodReasonUnschedulable || condition.Message != "no nodes available to schedule pods" {
			t.Fatalf("condition %+v", condition)
		}
		node := c.ReadyNodes("w1")[0]
		plantest.Edit(c, node, func(n *corev1.Node) { n.Spec.Unschedulable = true })
		c.SettleNew(scheduling.NewPlanner)
		if m := podutil.Condition(plantest.Read(c, pod), corev1.PodScheduled).Message; m != "0/1 nodes are available: 1 node(s) were unschedulable." {
			t.Errorf("message %q", m)
		}
		plantest.Edit(c, node, func(n *corev1.Node) { n.Spec.Unschedulable = false })
		first, _ := scheduling.NewPlanner()(c.World())
		second, _ := scheduling.NewPlanner()(c.World())
		for i, cmd := range append(plantest.Commands(first), plantest.Commands(second)...) {
			if ok := c.Apply(&plan.Change{Pre: cmd.Pre, Ops: cmd.Ops}); ok != (i == 0) {
				t.Errorf("bind %d applied: %v", i, ok)
			}
		}
		if got := plantest.Read(c, pod); got.Spec.NodeName != "w1" || podutil.Condition(got, corev1.PodScheduled).Status != corev1.ConditionTrue {
			t.Errorf("pod on %q", got.Spec.NodeName)
		}
		other := plantest.Create(c, plantest.Pod("other", nil))
		late, _ := scheduling.NewPlanner()(c.World())
		plantest.Remove(c, node)
		for _, cmd := range plantest.Commands(late) {
			if c.Apply(&plan.Change{Pre: cmd.Pre, Ops: cmd.Ops}) {
				t.Error("bound to a node that is gone")
			}
		}
		if plantest.Read(c, other).Spec.NodeName != "" {
			t.Error("bound to a node that is gone")
		}
	})
}

// TestConformanceOfTaints: each part is named by the id of its row.
func TestConformanceOfTaints(t *testing.T) {
	tolerates := func(seconds int64) corev1.Toleration {
		return corev1.Toleration{Key: "evict", Operator: corev1.TolerationOpExists, Effect: corev1.TaintEffectNoExecute, TolerationSeconds: &seconds}
	}
	for id, removed := range map[string]bool{"taint-noexecute-min-toleration": false, "taint-removed-cancels-eviction": true} {
		t.Run(id, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				node := c.ReadyNodes("w1")[0]
				soon, late := c.PodOn("soon", "w1", tolerates(5)), c.PodOn("late", "w1", tolerates(20))
				plantest.Edit(c, node, func(n *corev1.Node) {
					n.Spec.Taints = []corev1.Taint{{Key: "evict", Effect: corev1.TaintEffectNoExecute}}
				})
				c.Settle(Plan)
				stay := func(after time.Duration, soonStays, lateStays bool) {
					t.Helper()
					time.Sleep(after)
					c.Heartbeat("w1")
					c.Settle(Plan)
					if soonStays != (plantest.Read(c, soon).DeletionTimestamp == nil) || lateStays != (plantest.Read(c, late).DeletionTimestamp == nil) {
						t.Errorf("after %v more: evicted at %v and %v", after, plantest.Read(c, soon).DeletionTimestamp, plantest.Read(c, late).DeletionTimestamp)
					}
				}
				stay(4*time.Second, true, true)
				if removed {
					plantest.Edit(c, node, func(n *corev1.Node) { n.Spec.Taints = nil })
					stay(time.Minute, true, true)
					return
				}
				stay(2*time.Second, false, true)
				stay(13*time.Second, false, true)
				stay(2*time.Second, false, false)
			})
		})
	}
}

func TestTolerationSecondsDoNotOverflow(t *testing.T) {
	const longest = math.MaxInt32 * time.Second
	n := &pass{World: &plan.World{Config: &config.Config{EvictionGrace: time.Minute}}}
	for seconds, want := range map[int64]time.Duration{math.MaxInt64: longest, 9_999_999_999: longest, -9_999_999_999: 0, 300: 5 * time.Minute} {
		pod := &corev1.Pod{Spec: corev1.PodSpec{Tolerations: []corev1.Toleration{{Operator: corev1.TolerationOpExists, TolerationSeconds: &seconds}}}}
		if got, _ := n.tolerationTime(pod, &corev1.Taint{Key: corev1.TaintNodeUnreachable, Effect: corev1.TaintEffectNoExecute}); got != want {
			t.Errorf("%d seconds: %v, want %v", seconds, got, want)
		}
	}
}
