package nodelifecycle

import (
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/nodeutil"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

func planAtScale(scale int) plan.Func {
	return func(w *plan.World) (*plan.Plan, error) {
		w.TimeoutScale = scale
		return Plan(w)
	}
}

func TestOverloadedServersThatHearNoNodeEvictNothing(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		c.ReadyNodes("a", "b", "c", "d")
		pod := replicaOn(c, "web", "a")
		c.Settle(Plan)
		c.Judge("a", wire.Unreachable)
		for range 15 {
			time.Sleep(10 * time.Second)
			c.Settle(planAtScale(maxScale))
		}
		if !c.Exists(pod) || plantest.Read(c, pod).DeletionTimestamp != nil {
			t.Error("the pod was evicted")
		}
	})
}

func TestOverloadedServersWaitForHeartbeats(t *testing.T) {
	for _, tc := range []struct {
		name                string
		scales              []int // one for each 40 s
		silent, unreachable string
		want                string // the NotReady nodes
	}{
		{"prompt servers", []int{1}, "a b c", "", "a b c"},
		{"late servers", []int{3, 3}, "a b c", "", ""},
		{"the wider timeout ends", []int{3, 3, 3}, "a b c", "", "a b c"},
		{"the wider timeout has a limit", []int{10, 10, 10, 10}, "a b c", "", "a b c"},
		{"the servers recover", []int{3, 1}, "a b c", "", "a b c"},
		{"two nodes are no sign of overload", []int{3}, "a b", "", "a b"},
		{"a verdict does not wait", []int{3}, "a b c d", "a", "a"},
		{"nodes with a verdict do not count", []int{3}, "a b c", "a", "a b c"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				all := strings.Fields("a b c d e")
				c.ReadyNodes(all...)
				c.Settle(Plan)
				for _, name := range strings.Fields(tc.unreachable) {
					c.Judge(name, wire.Unreachable)
				}
				healthy := slices.DeleteFunc(all, func(name string) bool { return strings.Contains(tc.silent, name) })
				for _, scale := range tc.scales {
					time.Sleep(c.Config.NodeMonitorGrace)
					c.Heartbeat(healthy...)
					c.Settle(planAtScale(scale))
				}
				var lost []string
				for _, node := range plantest.All[*corev1.Node](c, res.Nodes, "") {
					if nodeutil.ReadyStatus(node) == corev1.ConditionUnknown {
						lost = append(lost, node.Name)
					}
				}
				if got := strings.Join(lost, " "); got != tc.want {
					t.Errorf("NotReady: %q, want %q", got, tc.want)
				}
			})
		})
	}
}
