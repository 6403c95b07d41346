package disruption

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
)

// newBudget lets one of all pods be unavailable.
func newBudget(c *plantest.Cluster) *policyv1.PodDisruptionBudget {
	b := &policyv1.PodDisruptionBudget{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "all"}}
	b.Spec.Selector, b.Spec.MaxUnavailable = &metav1.LabelSelector{}, new(intstr.FromInt32(1))
	return plantest.Create(c, b)
}

func runPods(c *plantest.Cluster, owner plan.Object, names ...string) {
	for _, name := range names {
		pod := plantest.Pod(name, nil)
		pod.Spec.NodeName = "w1"
		plan.SetController(pod, owner)
		c.RunPod(plantest.Create(c, pod))
	}
}

func wantStatus(c *plantest.Cluster, b *policyv1.PodDisruptionBudget, want string) {
	c.T.Helper()
	c.Settle(Plan)
	s := plantest.Read(c, b).Status
	got := fmt.Sprintf("%d of %d, %d allowed, %s, %v", s.CurrentHealthy, s.ExpectedPods, s.DisruptionsAllowed,
		s.Conditions[0].Reason, slices.Sorted(maps.Keys(s.DisruptedPods)))
	if got != want {
		c.T.Errorf("the status is %q, want %q", got, want)
	}
}

func TestDisruptedPodsStayUntilTheirDeletionOrTimeout(t *testing.T) {
	plantest.Bubble(t, func(_ *testing.T, c *plantest.Cluster) {
		b := newBudget(c)
		runPods(c, plantest.Create(c, plantest.ReplicaSet("web", 3)), "a", "b", "c")
		announce := func(b *policyv1.PodDisruptionBudget) {
			b.Status.DisruptedPods = map[string]metav1.Time{"a": metav1.Now(), "absent": metav1.Now()}
		}
		plantest.Edit(c, b, announce)
		time.Sleep(119 * time.Second)
		wantStatus(c, b, "2 of 3, 0 allowed, InsufficientPods, [a]")
		time.Sleep(time.Second)
		wantStatus(c, b, "3 of 3, 1 allowed, SufficientPods, []")

		plantest.Edit(c, b, announce)
		plantest.Remove(c, plantest.Pod("a", nil))
		wantStatus(c, b, "2 of 3, 0 allowed, InsufficientPods, []")
	})
}

func TestPodsOfAJobStandInForNoReplica(t *testing.T) {
	plantest.Bubble(t, func(_ *testing.T, c *plantest.Cluster) {
		b := newBudget(c)
		runPods(c, plantest.Create(c, plantest.Job("report", plantest.JobSpec(2, 2))), "x", "y")
		wantStatus(c, b, "2 of 0, 0 allowed, SyncFailed, []")
		runPods(c, plantest.Create(c, plantest.ReplicaSet("web", 3)), "a", "b", "c")
		wantStatus(c, b, "3 of 3, 1 allowed, SufficientPods, []")
	})
}

func TestWorkloadWithOnlyFailedPodsIsExpected(t *testing.T) {
	plantest.Bubble(t, func(_ *testing.T, c *plantest.Cluster) {
		b := newBudget(c)
		runPods(c, plantest.Create(c, plantest.StatefulSet("a", 1)), "a-0")
		runPods(c, plantest.Create(c, plantest.StatefulSet("b", 1)), "b-0")
		c.EndPod(plantest.Read(c, plantest.Pod("a-0", nil)), 137)
		wantStatus(c, b, "1 of 2, 0 allowed, InsufficientPods, []")
	})
}
