package autoscaler

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
)

func TestReplacedPodDoesNotHoldUpScaling(t *testing.T) {
	scalingTest(t, 2, nil, func(s *scaling) {
		s.ReadyNodes("w2")
		lost := plantest.Edit(s.Cluster, s.Pods("default")[0], func(p *corev1.Pod) { p.Spec.NodeName = "w2" })
		s.Judge("w2", wire.Lost)
		s.work()
		s.load = 195 // 65 for each of the three: above the target, but not if the lost one counts as idle
		s.look()
		if status := plantest.Read(s.Cluster, s.hpa).Status; status.DesiredReplicas != 3 || !s.Exists(lost) {
			t.Errorf("the autoscaler wants %d replicas, want 3", status.DesiredReplicas)
		}
	})
}
