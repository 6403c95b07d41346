package nodelifecycle

import (
	"fmt"
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
)

// One agent writes a checkpoint between every plan and its commands.
func TestBusyLeaseHarmsNoOther(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		plantest.Create(c, plantest.Namespace(leaseNamespace))
		names := make([]string, leaseBatch+1)
		for i := range names {
			names[i] = fmt.Sprintf("w%03d", i)
		}
		for _, node := range c.ReadyNodes(names...) {
			plantest.Edit(c, node, func(n *corev1.Node) { n.Status.NodeInfo.ContainerRuntimeVersion = "shepherd://1" })
		}
		c.Settle(Plan)
		busy := &coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Namespace: leaseNamespace, Name: names[0]}}
		renewals := map[string]int{}
		for i := range 17 { // until just before the leases expire
			time.Sleep(5 * time.Second)
			c.Heartbeat(names...)
			p, err := Plan(c.World())
			if err != nil {
				t.Fatal(err)
			}
			plantest.Edit(c, busy, func(l *coordinationv1.Lease) { l.Annotations = map[string]string{"checkpoint": fmt.Sprint(i)} })
			for _, cmd := range plantest.Commands(p) {
				if c.Apply(&plan.Change{Pre: cmd.Pre, Ops: cmd.Ops}) {
					for _, op := range cmd.Ops {
						renewals[op.Key.Name]++
					}
				}
			}
		}
		if same, other := renewals[names[1]], renewals[names[leaseBatch]]; same != 1 || other != 1 {
			t.Errorf("%d renewals of a lease in the busy one's batch and %d in another batch, want 1 each", same, other)
		}
	})
}
