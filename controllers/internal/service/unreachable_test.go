package service

import (
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/runner"
)

func TestEndpointsAvoidUnreachableNodes(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		nodes := c.ReadyNodes("a", "b")
		web := plantest.Create(c, plantest.Service("web", intstr.FromInt32(8080)))
		for _, node := range nodes {
			pod := plantest.Create(c, plantest.Pod("on-"+node.Name, web.Spec.Selector))
			pod.Spec.NodeName = node.Name
			c.RunPod(pod)
		}
		r := runner.New(c.Env(), Controller(&c.Config))
		c.Drain([]*runner.Runner{r})
		plantest.WithoutTicks(r)
		want := func(when string, a, b wire.Verdict, ready ...string) {
			t.Helper()
			for i, v := range []wire.Verdict{a, b} {
				plantest.Edit(c, nodes[i], func(n *corev1.Node) { wire.SetVerdict(n, v, time.Now()) })
			}
			c.Drain([]*runner.Runner{r})
			var got []string
			for _, e := range c.EndpointSlices("web")[0].Endpoints {
				if *e.Conditions.Ready || *e.Conditions.Serving {
					got = append(got, *e.NodeName)
				}
			}
			slices.Sort(got)
			if !slices.Equal(got, ready) {
				t.Errorf("%s: endpoints on %v, want %v", when, got, ready)
			}
		}
		want("one is unreachable", wire.Unreachable, wire.Reachable, "b")
		want("the last ones stay", wire.Lost, wire.Unreachable, "a", "b")
		want("one returns", wire.Reachable, wire.Lost, "a")
		want("both are back", wire.Reachable, wire.Reachable, "a", "b")
		plantest.Edit(c, web, func(s *corev1.Service) {
			s.Spec.InternalTrafficPolicy = ptr.To(corev1.ServiceInternalTrafficPolicyLocal)
		})
		want("each is the last one of its node", wire.Lost, wire.Reachable, "a", "b")
	})
}
