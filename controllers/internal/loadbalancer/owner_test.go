package loadbalancer

import (
	"context"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/nodefailure"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
)

// heartbeatsOnly is a server to which no agent has a connection for pings.
type heartbeatsOnly struct {
	nodefailure.Source
	nodefailure.Agents
	cluster *plantest.Cluster
}

func (h heartbeatsOnly) LocalAges() map[string]time.Duration { return h.cluster.World().Ages }
func (h heartbeatsOnly) Nodes() []string                     { return nil }

// startSilencePlanner returns the planner that marks silent nodes.
func startSilencePlanner(t *testing.T, c *plantest.Cluster) plan.Func {
	server := heartbeatsOnly{cluster: c}
	// The worlds of plantest have the ages of a quorum already.
	controller := nodefailure.SilenceController(&c.Config, server, server, func(context.Context, *plan.World) {})
	go controller.Background(t.Context(), func() {})
	return func(w *plan.World) (*plan.Plan, error) {
		controller.Gather(t.Context(), w)
		return controller.Plan(w)
	}
}

// In each case the agent of the owner w1 falls silent.
func TestVIPFollowsTheVerdict(t *testing.T) {
	for _, tc := range []struct {
		name        string
		verdict     wire.Verdict
		holderGrace time.Duration
		reports     map[string]wire.ProbeReport
		movesAfter  int // seconds
	}{
		{name: "its machine is gone", verdict: wire.Unreachable},
		{name: "a longer grace", verdict: wire.Unreachable, holderGrace: 20 * time.Second, movesAfter: 20},
		{name: "its machine responds", reports: map[string]wire.ProbeReport{}, movesAfter: 4},
		{name: "no ICMP", reports: map[string]wire.ProbeReport{"w2": {Results: []wire.ProbeResult{{Node: "w1", State: wire.ProbeUnknown}}}}, movesAfter: 4},
		{name: "early failover is off", movesAfter: 4},
	} {
		t.Run(tc.name, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				c.Config.LoadBalancerRange, c.Config.HolderGrace = ranges(t, "192.0.2.10"), max(tc.holderGrace, c.Config.HolderGrace)
				slice := &discoveryv1.EndpointSlice{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web-1", Labels: map[string]string{discoveryv1.LabelServiceName: "web"}}}
				nodes := c.ReadyNodes("w1", "w2")
				for _, node := range nodes {
					plantest.Edit(c, node, plantest.WithAgent)
					slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{Addresses: []string{"10.42.0.2"}, NodeName: &node.Name})
				}
				web := plantest.Service("web", intstr.FromInt32(80))
				web.Spec.Type = corev1.ServiceTypeLoadBalancer
				web = plantest.Create(c, web)
				plantest.Create(c, slice)
				planner, silence := newBalancerPlanner(), startSilencePlanner(t, c)
				owner := func() string {
					for _, pass := range []plan.Func{silence, planner} {
						c.Settle(func(w *plan.World) (*plan.Plan, error) { w.Reports = tc.reports; return pass(w) })
					}
					return plantest.Read(c, web).Annotations[resource.AnnotationHolder]
				}
				if got := owner(); got != "w1" {
					t.Fatalf("the first owner is %q", got)
				}
				time.Sleep(time.Second) // in a bubble
				c.Heartbeat("w1")
				if tc.verdict != "" {
					plantest.Edit(c, nodes[0], func(n *corev1.Node) { wire.SetVerdict(n, tc.verdict, time.Now()) })
				}
				moved := -1
				for second := 0; second < 30 && moved < 0; second++ {
					c.Heartbeat("w2")
					if owner() == "w2" {
						moved = second
					}
					time.Sleep(time.Second)
				}
				if moved != tc.movesAfter {
					t.Errorf("the VIP moved after %d s, want %d", moved, tc.movesAfter)
				}
			})
		})
	}
}
