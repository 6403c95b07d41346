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

func TestAvoidedMemberKeepsItsOwnName(t *testing.T) {
	t.Run("headless", func(t *testing.T) { testAvoidedMember(t, corev1.ClusterIPNone) })
	t.Run("cluster IP", func(t *testing.T) { testAvoidedMember(t, "") })
}

func testAvoidedMember(t *testing.T, clusterIP string) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		nodes := c.ReadyNodes("a", "b")
		db := plantest.Service("db", intstr.FromInt32(5432))
		db.Spec.ClusterIP = clusterIP
		db = plantest.Create(c, db)
		for name, node := range map[string]string{"db-0": "a", "db-1": "b", "nameless": "a"} {
			pod := plantest.Pod(name, db.Spec.Selector)
			if name != "nameless" {
				pod.Spec.Hostname, pod.Spec.Subdomain = name, "db"
			}
			pod = plantest.Create(c, pod)
			pod.Spec.NodeName = node
			c.RunPod(pod)
		}
		r := runner.New(c.Env(), Controller(&c.Config))
		want := func(when string, ready []string, kept string) {
			t.Helper()
			c.Drain([]*runner.Runner{r})
			slice := c.EndpointSlices("db")[0]
			for _, e := range slice.Endpoints {
				name := e.TargetRef.Name
				if *e.Conditions.Ready != slices.Contains(ready, name) || *e.Conditions.Serving != (name == "db-1") {
					t.Errorf("%s: %s has %v", when, name, &e.Conditions)
				}
			}
			if got := slice.Annotations[wire.AnnotationKeptNames]; got != kept {
				t.Errorf("%s: the names of %q are kept, want %q", when, got, kept)
			}
		}
		plantest.Edit(c, nodes[0], func(n *corev1.Node) {
			avoided := corev1.NodeCondition{Type: wire.ConditionAvoided, Status: corev1.ConditionTrue}
			n.Status.Conditions = append(n.Status.Conditions, avoided)
		})
		want("its agent stands still", []string{"db-1"}, plantest.Read(c, plantest.Pod("db-0", nil)).Status.PodIP)
		plantest.Edit(c, db, func(s *corev1.Service) { s.Spec.PublishNotReadyAddresses = true })
		want("unready addresses are published", []string{"db-0", "db-1", "nameless"}, "")
		plantest.Edit(c, db, func(s *corev1.Service) { s.Spec.PublishNotReadyAddresses = false })
		plantest.Edit(c, plantest.Pod("db-0", nil), func(p *corev1.Pod) { p.Status.Conditions = nil })
		want("the pod is not Ready, as on a NotReady node", []string{"db-1"}, "")
	})
}
