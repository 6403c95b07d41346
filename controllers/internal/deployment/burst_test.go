package deployment

import (
	"fmt"
	"math"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/controllers/internal/job"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/podcontrol"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/controllers/internal/statefulset"
)

// The ReplicaSets of a Deployment get a label that its selector may exclude.
func TestDeploymentThatExcludesItsReplicaSets(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		d := plantest.Deployment("web", 1)
		d.Spec.Selector.MatchExpressions = []metav1.LabelSelectorRequirement{{Key: "pod-template-hash", Operator: metav1.LabelSelectorOpDoesNotExist}}
		d = plantest.Create(c, d)
		c.Settle(Plan)
		if n, why := len(plantest.All[*appsv1.ReplicaSet](c, res.ReplicaSets, "default")), plantest.Read(c, d).Status.Conditions; n > 0 || !strings.Contains(fmt.Sprint(why), "ReplicaSetCreateError") {
			t.Errorf("%d ReplicaSets; conditions %v", n, why)
		}
	})
}

// One large template must not become gigabytes.
func TestBytesOfPodsWithoutNodesAreBounded(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		set := plantest.ReplicaSet("web", 1000)
		set.Spec.Template.Annotations = map[string]string{"large": strings.Repeat("x", 1<<20)}
		plantest.Create(c, set)
		for range 5 {
			c.Plan(Plan)
		}
		if n := len(c.Pods("default")); n < 1 || n > podcontrol.MaxUnscheduledBytes>>20 {
			t.Errorf("%d pods of 1 MiB wait for nodes", n)
		}
	})
}

// Anybody who may write a workload may ask for billions of pods. Those that no node takes would
// fill the memory of every server.
func TestPodsWithoutNodesAreBounded(t *testing.T) {
	parallel := plantest.StatefulSet("web", math.MaxInt32)
	parallel.Spec.PodManagementPolicy = "Parallel"
	for name, test := range map[string]struct {
		owner   plan.Object
		planner plan.Func
	}{
		"ReplicaSet":  {plantest.ReplicaSet("web", math.MaxInt32), Plan},
		"StatefulSet": {parallel, statefulset.Plan},
		"Job":         {plantest.Job("web", plantest.JobSpec(math.MaxInt32, math.MaxInt32)), job.Plan},
	} {
		t.Run(name, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				plantest.Create(c, test.owner)
				for range 20 {
					c.Plan(test.planner)
				}
				pods := c.Pods("default")
				if len(pods) != podcontrol.Burst {
					t.Fatalf("%d pods wait for nodes, want %d", len(pods), podcontrol.Burst)
				}
				for _, pod := range pods[:7] {
					placed := pod.DeepCopy()
					placed.Spec.NodeName = "n1"
					c.MustApply((&plan.Change{}).Update(pod, placed))
				}
				c.Plan(test.planner)
				if n := len(c.Pods("default")); n != podcontrol.Burst+7 {
					t.Errorf("%d pods after 7 got a node, want %d", n, podcontrol.Burst+7)
				}
			})
		})
	}
}
