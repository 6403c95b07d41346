package scheduling

import (
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/deployment"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
)

// An important pod fills node a, and two unimportant ones fill b and c.
func TestSpeculativePodsPreemptNothing(t *testing.T) {
	type action = func(*plantest.Cluster, *appsv1.Deployment, *corev1.Pod)
	lose := func(c *plantest.Cluster, _ *appsv1.Deployment, _ *corev1.Pod) { c.Judge("a", wire.Lost) }
	evict := func(c *plantest.Cluster, _ *appsv1.Deployment, pod *corev1.Pod) {
		c.MustApply((&plan.Change{}).Remove(pod))
	}
	grow := func(c *plantest.Cluster, d *appsv1.Deployment, _ *corev1.Pod) {
		plantest.Edit(c, d, plantest.WithReplicas(2))
	}
	addNode := func(c *plantest.Cluster, d *appsv1.Deployment, pod *corev1.Pod) {
		grow(c, d, pod)
		withDevices(c, "d")
	}
	move := func(reason resource.MoveReason) action {
		return func(c *plantest.Cluster, _ *appsv1.Deployment, pod *corev1.Pod) {
			plantest.Edit(c, plantest.Node("a"), func(n *corev1.Node) { n.Spec.Unschedulable = reason == resource.MoveDrain })
			c.MustApply((&plan.Change{}).Update(pod, resource.WithMove(pod, resource.Move{Reason: reason, Time: metav1.Now()})))
		}
	}
	for name, test := range map[string]struct {
		actions []action
		victims int
		want    string
	}{
		"an early replacement":              {[]action{lose}, 0, ":1 a:1 b:1 c:1"},
		"after the original's eviction":     {[]action{lose, evict}, 1, "b:1 c:1"},
		"a new replica beside it":           {[]action{lose, grow}, 1, ":1 a:1 b:1 c:1"},
		"a new replica, and a node for one": {[]action{lose, addNode}, 0, ":1 a:1 b:1 c:1 d:1"},
		"a rebalancing copy":                {[]action{move(resource.MoveRebalance)}, 0, "a:1 b:1 c:1"},
		"a drain":                           {[]action{move(resource.MoveDrain)}, 1, "a:1 b:1 c:1"},
	} {
		t.Run(name, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				plantest.Create(c, &schedulingv1.PriorityClass{ObjectMeta: metav1.ObjectMeta{Name: "high"}, Value: 1000})
				withDevices(c, "a")
				d := plantest.Deployment("web", 1)
				d.Spec.Template.Spec.Containers, d.Spec.Template.Spec.PriorityClassName = device("web", 0).Spec.Containers, "high"
				plantest.Create(c, d)
				c.Work(deployment.Plan, NewPlanner)
				original := c.Pods("")[0]
				withDevices(c, "b", "c")
				plantest.Create(c, device("job-1", 0))
				plantest.Create(c, device("job-2", 0))
				c.Work(deployment.Plan, NewPlanner)
				for _, act := range test.actions {
					act(c, d, original)
					c.Settle(deployment.Plan)
					c.SettleNew(NewPlanner) // several passes while the victim stops
					c.Work(deployment.Plan, NewPlanner)
				}
				c.WantPlacement(test.want)
				if got := c.Events("Preempted"); len(got) != test.victims {
					t.Errorf("preempted %q, want %d pods", got, test.victims)
				}
			})
		})
	}
}
