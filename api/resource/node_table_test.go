package resource

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

func TestNodeStatusColumnShowsTheVerdict(t *testing.T) {
	for verdict, want := range map[wire.Verdict]string{wire.Reachable: "Ready", wire.Unreachable: "Unreachable", wire.Lost: "Unreachable"} {
		n := &corev1.Node{Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}}}
		wire.SetVerdict(n, verdict, time.Time{})
		if nodeRow(n, time.Time{})[1] != want {
			t.Errorf("%s: got %v", verdict, nodeRow(n, time.Time{})[1])
		}
	}
}
