package podsync

import (
	"slices"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/agent/internal/agenttest"
	"github.com/shepherd-project/shepherd/api/wire"
)

func TestMovedPodLeavesItsServicesBeforeItStops(t *testing.T) {
	onNode(t, func(n *node) {
		pod := agenttest.Pod("a")
		pod.Annotations = map[string]string{wire.AnnotationMove: "{}"}
		n.run(pod)
		n.after(time.Minute)
		stopped := func() bool { return slices.Contains(n.runtime.requests(), "stop a 30s") }
		n.cluster.Delete(30)
		if n.after(movedPodDelay - time.Millisecond); stopped() {
			t.Error("it was stopped at once")
		}
		if n.after(time.Millisecond); !stopped() {
			t.Errorf("it did not get its whole grace period after the delay: %q", n.runtime.requests())
		}
	})
}
