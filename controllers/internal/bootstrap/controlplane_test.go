package bootstrap

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/garbage"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

func wantControlPlane(c *plantest.Cluster, servers serverNames, want string) {
	c.T.Helper()
	c.Settle(Plan)
	c.Settle(garbage.Plan)
	c.Settle(plantest.Gathering(servers, planRoles))
	var labeled []string
	for _, node := range plantest.All[*corev1.Node](c, res.Nodes, "") {
		if metav1.HasLabel(node.ObjectMeta, wire.LabelControlPlane) {
			labeled = append(labeled, node.Name)
		}
	}
	if got := strings.Join(labeled, " "); got != want {
		c.T.Errorf("with the servers %v the nodes %q have the label, want %q", servers, got, want)
	}
}

func TestServersNodesAreLabeled(t *testing.T) {
	plantest.Bubble(t, func(_ *testing.T, c *plantest.Cluster) {
		nodes := c.ReadyNodes("a", "b", "c")
		wantControlPlane(c, serverNames{"a", "alone"}, "a")
		wantControlPlane(c, nil, "a") // the members are not known yet
		wantControlPlane(c, serverNames{"b"}, "b")
		plantest.Edit(c, nodes[1], func(n *corev1.Node) { delete(n.Labels, wire.LabelControlPlane) })
		plantest.Edit(c, nodes[2], func(n *corev1.Node) { n.Labels[wire.LabelControlPlane] = "true" })
		wantControlPlane(c, serverNames{"b"}, "c") // a user's choices stay
	})
}

func TestUpgradeLabelsNoNode(t *testing.T) {
	plantest.Bubble(t, func(_ *testing.T, c *plantest.Cluster) {
		plantest.Create(c, plantest.Namespace(metav1.NamespaceSystem))
		c.ReadyNodes("a")
		wantControlPlane(c, serverNames{"a"}, "")
	})
}
