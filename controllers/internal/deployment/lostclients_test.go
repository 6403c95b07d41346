package deployment

import (
	"encoding/json"
	"slices"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
)

func TestClientsAreAwaitedUntilGivenUp(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		d := spreadOut(c, plantest.Deployment("web", 3))
		replica, bare := podOn(c, "c"), c.PodOn("bare", "c")
		fenced := plantest.Edit(c, c.PodOn("fenced", "c"), func(p *corev1.Pod) {
			p.Annotations = map[string]string{wire.AnnotationFence: "30s"}
		})
		wantText := func(when, want string) {
			t.Helper()
			c.Settle(planLostClients)
			if got := plantest.Read(c, plantest.Node("c")).Annotations[wire.AnnotationAwaitedClients]; got != want {
				t.Errorf("%s: %q, want %q", when, got, want)
			}
		}
		wantPods := func(when string, pods ...*corev1.Pod) {
			t.Helper()
			ips := []string{}
			for _, pod := range pods {
				ips = append(ips, pod.Status.PodIP)
			}
			slices.Sort(ips)
			text, err := json.Marshal(ips)
			if err != nil {
				t.Fatal(err)
			}
			wantText(when, string(text))
		}

		c.Judge("c", wire.Unreachable)
		wantText("Unreachable", "")
		c.Judge("c", wire.Lost)
		wantPods("Lost", bare, fenced)
		plantest.Remove(c, bare)
		plantest.Remove(c, fenced)
		wantPods("both are marked as deleted", fenced)
		c.MustApply((&plan.Change{}).Remove(plantest.Read(c, fenced)))
		wantPods("the lease has ended")
		c.Judge("c", wire.Reachable)
		wantText("back", "")

		plantest.Edit(c, plantest.Node("c"), func(n *corev1.Node) {
			n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionUnknown}}
		})
		wantPods("NotReady without a verdict", replica)
		plantest.Edit(c, d, func(d *appsv1.Deployment) {
			d.Spec.Strategy = appsv1.DeploymentStrategy{Type: appsv1.RecreateDeploymentStrategyType}
		})
		c.Judge("c", wire.Lost)
		wantPods("Lost, but the pod allows no copy", replica)
	})
}
