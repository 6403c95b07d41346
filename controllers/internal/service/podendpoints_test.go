package service

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
)

func TestHintsFollowTrafficDistribution(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		node := plantest.Node("w1")
		node.Labels[corev1.LabelTopologyZone] = "east"
		plantest.Create(c, node)
		service := plantest.Create(c, plantest.Service("web", intstr.FromInt32(80)))
		pod := plantest.Pod("web", map[string]string{"app": "web"})
		pod.Spec.NodeName = "w1"
		c.RunPod(plantest.Create(c, pod))
		for _, step := range [][2]string{{"PreferSameNode", "w1 east"}, {"PreferSameZone", "east"}, {"", ""}, {"PreferClose", "east"}} {
			plantest.Edit(c, service, func(s *corev1.Service) { s.Spec.TrafficDistribution = &step[0] })
			c.Settle(Plan)
			got := ""
			if hints := c.EndpointSlices("web")[0].Endpoints[0].Hints; hints != nil {
				for _, n := range hints.ForNodes {
					got += n.Name + " "
				}
				for _, z := range hints.ForZones {
					got += z.Name
				}
			}
			if got != step[1] {
				t.Errorf("with %q the hints are %q, want %q", step[0], got, step[1])
			}
		}
	})
}
