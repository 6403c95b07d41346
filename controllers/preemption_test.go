package controllers

import (
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"
)

const fakeDevice = "example.com/device"

// withDevices gives each node five of a made-up resource.
func (c *testCluster) withDevices(nodes ...string) {
	for _, node := range c.healthy(nodes...) {
		edit(c, node, func(n *corev1.Node) { n.Status.Allocatable[fakeDevice] = apiresource.MustParse("5") })
	}
}

// device makes a pod of that priority that takes all devices of a node.
func device(name string, priority int32) *corev1.Pod {
	pod := testPod(name, map[string]string{"app": name})
	pod.Spec.Priority = &priority
	five := corev1.ResourceList{fakeDevice: apiresource.MustParse("5")}
	pod.Spec.Containers[0].Resources = corev1.ResourceRequirements{Requests: five, Limits: five}
	return pod
}

func TestConformanceOfPreemption(t *testing.T) {
	t.Run("preempt-basic", func(t *testing.T) { preemptOne(t, 1000) })
	t.Run("preempt-critical", func(t *testing.T) { preemptOne(t, 2000001000) })
	t.Run("preempt-disruption-condition", preemptHeldByFinalizer)
	t.Run("preempt-replicasets", preemptReplicaSets)
}

// preemptOne: of two full nodes the one with the less important pod makes room.
func preemptOne(t *testing.T, priority int32) {
	bubble(t, func(t *testing.T, c *testCluster) {
		c.withDevices("w1", "w2")
		low, middle := create(c, device("low", 1)), create(c, device("middle", 2))
		c.settleNew(newSchedulingPlanner)
		high := create(c, device("high", priority))
		c.settleNew(newSchedulingPlanner)
		node := read(c, low).Spec.NodeName
		if read(c, low).DeletionTimestamp == nil || read(c, middle).DeletionTimestamp != nil {
			t.Fatal("not the least important pod had to leave")
		}
		if got := read(c, high); got.Spec.NodeName != "" || got.Status.NominatedNodeName != node {
			t.Errorf("while the other one leaves, the pod is on %q, nominated for %q", got.Spec.NodeName, got.Status.NominatedNodeName)
		}
		c.tells("Preempted", 1, "Pod low default-scheduler x1: Preempted by pod ")
		c.must((&change{}).remove(read(c, low)))
		c.settleNew(newSchedulingPlanner)
		if got := read(c, high); got.Spec.NodeName != node || got.Status.NominatedNodeName != "" {
			t.Errorf("then it is on %q", got.Spec.NodeName)
		}
	})
}

func preemptHeldByFinalizer(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		c.withDevices("w1")
		held := device("held", 1)
		held.Finalizers = []string{"example.com/hold"}
		held = create(c, held)
		c.settleNew(newSchedulingPlanner)
		high := create(c, device("high", 2))
		c.settleNew(newSchedulingPlanner)
		condition := podCondition(read(c, held), corev1.DisruptionTarget)
		if condition == nil || condition.Status != corev1.ConditionTrue || condition.Reason != corev1.PodReasonPreemptionByScheduler {
			t.Errorf("condition %+v", condition)
		}
		c.must((&change{}).dropFinalizer(read(c, held), "example.com/hold"))
		c.stopTerminating()
		c.settleNew(newSchedulingPlanner)
		if got := read(c, high).Spec.NodeName; c.exists(held) || got != "w1" {
			t.Errorf("without the finalizer, the pod is still there: %t; the other one is on %q", c.exists(held), got)
		}
	})
}

// preemptReplicaSets: pods of four priorities come one after the other, and only the most
// important ones are left.
func preemptReplicaSets(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		c.withDevices("w1", "w2")
		for i, name := range []string{"p1", "p2", "p3", "p4"} {
			create(c, &schedulingv1.PriorityClass{ObjectMeta: metav1.ObjectMeta{Name: name}, Value: int32(i + 1)})
			set := testReplicaSet(name, 1)
			set.Spec.Template.Spec = *device(name, int32(i+1)).Spec.DeepCopy()
			set.Spec.Template.Spec.Priority, set.Spec.Template.Spec.PriorityClassName = nil, name
			create(c, set)
			for range 3 {
				c.settle(planReplication)
				c.settleNew(newSchedulingPlanner)
				for _, pod := range c.pods("default") {
					if pod.DeletionTimestamp != nil {
						c.must((&change{}).remove(pod)) // its agent has stopped it
					}
				}
			}
		}
		placed := map[string]bool{}
		for _, pod := range c.pods("default") {
			if pod.Spec.NodeName != "" {
				placed[pod.Spec.PriorityClassName] = true
			}
		}
		if len(placed) != 2 || !placed["p3"] || !placed["p4"] {
			t.Errorf("placed are %v", placed)
		}
	})
}

func TestBudgetsAreCountedAndSpentByPreemption(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		c.withDevices("w1", "w2")
		guarded, free := create(c, device("guarded", 1)), create(c, device("free", 5))
		c.settleNew(newSchedulingPlanner)
		c.run(read(c, guarded))
		c.run(read(c, free))
		budget := create(c, &policyv1.PodDisruptionBudget{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "b"},
			Spec: policyv1.PodDisruptionBudgetSpec{MinAvailable: ptr.To(intstr.FromInt32(1)), Selector: &metav1.LabelSelector{MatchLabels: guarded.Labels}}})
		c.settle(planDisruptionBudgets)
		if s := read(c, budget).Status; s.CurrentHealthy != 1 || s.DesiredHealthy != 1 || s.DisruptionsAllowed != 0 || s.ExpectedPods != 1 || s.ObservedGeneration != 1 {
			t.Errorf("pdb-status-computed: %+v", s)
		}
		create(c, device("first", 10))
		c.settleNew(newSchedulingPlanner)
		if read(c, guarded).DeletionTimestamp != nil || read(c, free).DeletionTimestamp == nil {
			t.Error("a budget was broken though another pod could leave")
		}
		create(c, device("second", 10))
		c.settleNew(newSchedulingPlanner)
		if read(c, guarded).DeletionTimestamp == nil {
			t.Error("a budget held up a more important pod that had no other choice")
		}
		if s := read(c, budget).Status; s.CurrentHealthy != 0 {
			t.Errorf("the budget did not learn of it at once: %+v", s)
		}
	})
}

// TestQuotaOfAReplicaSet: it makes as many pods as the quota allows, says why there are no
// more, and goes on when there is room.
func TestQuotaOfAReplicaSet(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		quota := create(c, &corev1.ResourceQuota{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "q"},
			Spec: corev1.ResourceQuotaSpec{Hard: corev1.ResourceList{corev1.ResourcePods: apiresource.MustParse("3")}}})
		set := create(c, testReplicaSet("web", 5))
		c.settle(planReplication)
		if n := len(c.pods("default")); n != 3 {
			t.Errorf("%d pods with a quota of 3", n)
		}
		if used := read(c, quota).Status.Used[corev1.ResourcePods]; used.Value() != 3 {
			t.Errorf("in use are %v", used)
		}
		c.tells("FailedCreate", 1, "exceeded quota: q, requested: pods=1, used: pods=3, limited: pods=3")
		edit(c, quota, func(q *corev1.ResourceQuota) { q.Spec.Hard[corev1.ResourcePods] = apiresource.MustParse("10") })
		c.settle(planReplication)
		if n := len(c.pods("default")); n != 5 {
			t.Errorf("%d pods after the quota has grown", n)
		}
		edit(c, set, func(s *appsv1.ReplicaSet) { s.Spec.Replicas = ptr.To[int32](1) })
		c.settle(planReplication)
		c.settle(planQuotas)
		if used := read(c, quota).Status.Used[corev1.ResourcePods]; used.Value() != 1 {
			t.Errorf("after four pods are gone, in use are %v", used)
		}
	})
}
