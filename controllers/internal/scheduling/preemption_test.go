package scheduling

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

	"github.com/shepherd-project/shepherd/controllers/internal/deployment"
	"github.com/shepherd-project/shepherd/controllers/internal/disruption"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/quota"
)

const fakeDevice = "example.com/device"

// withDevices gives each node five of a made-up resource.
func withDevices(c *plantest.Cluster, nodes ...string) {
	for _, node := range c.ReadyNodes(nodes...) {
		plantest.Edit(c, node, func(n *corev1.Node) { n.Status.Allocatable[fakeDevice] = apiresource.MustParse("5") })
	}
}

// device makes a pod of that priority that takes all devices of a node.
func device(name string, priority int32) *corev1.Pod {
	pod := plantest.Pod(name, map[string]string{"app": name})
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

// preemptOne: of two full nodes the one with the less important pod is chosen.
func preemptOne(t *testing.T, priority int32) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		withDevices(c, "w1", "w2")
		low, middle := plantest.Create(c, device("low", 1)), plantest.Create(c, device("middle", 2))
		c.SettleNew(NewPlanner)
		high := plantest.Create(c, device("high", priority))
		c.SettleNew(NewPlanner)
		node := plantest.Read(c, low).Spec.NodeName
		if plantest.Read(c, low).DeletionTimestamp == nil || plantest.Read(c, middle).DeletionTimestamp != nil {
			t.Fatal("not the least important pod had to leave")
		}
		if got := plantest.Read(c, high); got.Spec.NodeName != "" || got.Status.NominatedNodeName != node {
			t.Errorf("while the other one leaves, the pod is on %q, nominated for %q", got.Spec.NodeName, got.Status.NominatedNodeName)
		}
		c.WantEvents("Preempted", 1, "Pod low default-scheduler x1: Preempted by pod ")
		c.MustApply((&plan.Change{}).Remove(plantest.Read(c, low)))
		c.SettleNew(NewPlanner)
		if got := plantest.Read(c, high); got.Spec.NodeName != node || got.Status.NominatedNodeName != "" {
			t.Errorf("then it is on %q", got.Spec.NodeName)
		}
	})
}

// A nomination must follow the reservation: a drain waits for a nominated pod, and other pods avoid its node.
func TestNominationPassesToAMoreImportantPod(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		withDevices(c, "w1")
		var pods []*corev1.Pod
		for priority, name := range []string{"low", "middle", "high"} {
			pods = append(pods, plantest.Create(c, device(name, int32(priority))))
			c.SettleNew(NewPlanner)
		}
		for i, want := range []string{"", "", "w1"} {
			if got := plantest.Read(c, pods[i]); got.Status.NominatedNodeName != want {
				t.Errorf("pod %s is nominated for %q, want %q", got.Name, got.Status.NominatedNodeName, want)
			}
		}
	})
}

func preemptHeldByFinalizer(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		withDevices(c, "w1")
		held := device("held", 1)
		held.Finalizers = []string{"example.com/hold"}
		held = plantest.Create(c, held)
		c.SettleNew(NewPlanner)
		high := plantest.Create(c, device("high", 2))
		c.SettleNew(NewPlanner)
		condition := podutil.Condition(plantest.Read(c, held), corev1.DisruptionTarget)
		if condition == nil || condition.Status != corev1.ConditionTrue || condition.Reason != corev1.PodReasonPreemptionByScheduler {
			t.Errorf("condition %+v", condition)
		}
		c.MustApply((&plan.Change{}).RemoveFinalizer(plantest.Read(c, held), "example.com/hold"))
		c.StopTerminating()
		c.SettleNew(NewPlanner)
		if got := plantest.Read(c, high).Spec.NodeName; c.Exists(held) || got != "w1" {
			t.Errorf("without the finalizer, the pod is still there: %t; the other one is on %q", c.Exists(held), got)
		}
	})
}

// preemptReplicaSets: pods of four priorities come one after the other, and only the most
// important ones are left.
func preemptReplicaSets(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		withDevices(c, "w1", "w2")
		for i, name := range []string{"p1", "p2", "p3", "p4"} {
			plantest.Create(c, &schedulingv1.PriorityClass{ObjectMeta: metav1.ObjectMeta{Name: name}, Value: int32(i + 1)})
			set := plantest.ReplicaSet(name, 1)
			set.Spec.Template.Spec = *device(name, int32(i+1)).Spec.DeepCopy()
			set.Spec.Template.Spec.Priority, set.Spec.Template.Spec.PriorityClassName = nil, name
			plantest.Create(c, set)
			for range 3 {
				c.Settle(deployment.Plan)
				c.SettleNew(NewPlanner)
				for _, pod := range c.Pods("default") {
					if pod.DeletionTimestamp != nil {
						c.MustApply((&plan.Change{}).Remove(pod)) // its agent has stopped it
					}
				}
			}
		}
		placed := map[string]bool{}
		for _, pod := range c.Pods("default") {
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
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		withDevices(c, "w1", "w2")
		guarded, free := plantest.Create(c, device("guarded", 1)), plantest.Create(c, device("free", 5))
		c.SettleNew(NewPlanner)
		c.RunPod(plantest.Read(c, guarded))
		c.RunPod(plantest.Read(c, free))
		budget := plantest.Create(c, &policyv1.PodDisruptionBudget{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "b"},
			Spec: policyv1.PodDisruptionBudgetSpec{MinAvailable: ptr.To(intstr.FromInt32(1)), Selector: &metav1.LabelSelector{MatchLabels: guarded.Labels}}})
		c.Settle(disruption.Plan)
		if s := plantest.Read(c, budget).Status; s.CurrentHealthy != 1 || s.DesiredHealthy != 1 || s.DisruptionsAllowed != 0 || s.ExpectedPods != 1 || s.ObservedGeneration != 1 {
			t.Errorf("pdb-status-computed: %+v", s)
		}
		plantest.Create(c, device("first", 10))
		c.SettleNew(NewPlanner)
		if plantest.Read(c, guarded).DeletionTimestamp != nil || plantest.Read(c, free).DeletionTimestamp == nil {
			t.Error("a budget was broken though another pod could leave")
		}
		plantest.Create(c, device("second", 10))
		c.SettleNew(NewPlanner)
		if plantest.Read(c, guarded).DeletionTimestamp == nil {
			t.Error("a budget held up a more important pod that had no other choice")
		}
		if s := plantest.Read(c, budget).Status; s.CurrentHealthy != 0 {
			t.Errorf("the budget did not learn of it at once: %+v", s)
		}
	})
}

// TestQuotaOfAReplicaSet: it makes as many pods as the quota allows, says why there are no
// more, and goes on when the quota allows it.
func TestQuotaOfAReplicaSet(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		q := plantest.Create(c, &corev1.ResourceQuota{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "q"},
			Spec: corev1.ResourceQuotaSpec{Hard: corev1.ResourceList{corev1.ResourcePods: apiresource.MustParse("3")}}})
		set := plantest.Create(c, plantest.ReplicaSet("web", 5))
		c.Settle(deployment.Plan)
		if n := len(c.Pods("default")); n != 3 {
			t.Errorf("%d pods with a quota of 3", n)
		}
		if used := plantest.Read(c, q).Status.Used[corev1.ResourcePods]; used.Value() != 3 {
			t.Errorf("in use are %v", used)
		}
		c.WantEvents("FailedCreate", 1, "exceeded quota: q, requested: pods=1, used: pods=3, limited: pods=3")
		plantest.Edit(c, q, func(q *corev1.ResourceQuota) { q.Spec.Hard[corev1.ResourcePods] = apiresource.MustParse("10") })
		c.Settle(deployment.Plan)
		if n := len(c.Pods("default")); n != 5 {
			t.Errorf("%d pods after the quota has grown", n)
		}
		plantest.Edit(c, set, func(s *appsv1.ReplicaSet) { s.Spec.Replicas = ptr.To[int32](1) })
		c.Settle(deployment.Plan)
		c.Settle(quota.Plan)
		if used := plantest.Read(c, q).Status.Used[corev1.ResourcePods]; used.Value() != 1 {
			t.Errorf("after four pods are gone, in use are %v", used)
		}
	})
}
