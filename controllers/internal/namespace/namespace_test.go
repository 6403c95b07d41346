package namespace

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/controllers/internal/deployment"
	"github.com/shepherd-project/shepherd/controllers/internal/garbage"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
)

func conditionText(ns *corev1.Namespace, kind corev1.NamespaceConditionType) string {
	for _, c := range ns.Status.Conditions {
		if c.Type == kind {
			return c.Message
		}
	}
	return ""
}

func TestNamespaceIsEmptiedAndRemoved(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		ns := plantest.Create(c, plantest.Namespace("doomed"))
		d := plantest.Deployment("web", 2)
		d.Namespace = "doomed"
		plantest.Create(c, d)
		c.Settle(deployment.Plan)
		pod := c.Pods("doomed")[0]
		plantest.Edit(c, pod, func(p *corev1.Pod) { p.Spec.NodeName = "w1" })
		held := plantest.Create(c, &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "doomed", Name: "held", Finalizers: []string{"example.com/hold"}}})
		plantest.Create(c, plantest.Pod("safe", nil))
		plantest.Edit(c, ns, func(n *corev1.Namespace) {
			now := metav1.Now()
			n.DeletionTimestamp, n.Status.Phase = &now, corev1.NamespaceTerminating
		})
		for range 10 {
			c.Plan(Plan)
			c.Plan(deployment.Plan)
			c.Plan(garbage.Plan)
		}
		if left := c.Pods("doomed"); len(left) != 1 || left[0].DeletionTimestamp == nil || !c.Exists(ns) {
			t.Fatalf("%d pods left; one must be stopping", len(left))
		}
		if got := plantest.Read(c, held); got.DeletionTimestamp != nil {
			t.Error("what a pod may need goes before it")
		}
		if got := conditionText(plantest.Read(c, ns), corev1.NamespaceContentRemaining); got != "Some resources are remaining: pods has 1 resource instances" {
			t.Errorf("it waits, and says %q", got)
		}
		c.MustApply((&plan.Change{}).Remove(plantest.Read(c, pod)))
		c.Settle(Plan)
		if got := plantest.Read(c, held); got.DeletionTimestamp == nil || !c.Exists(ns) {
			t.Fatal("what has a finalizer holds the namespace")
		}
		if got := conditionText(plantest.Read(c, ns), corev1.NamespaceFinalizersRemaining); !strings.HasSuffix(got, "remaining: example.com/hold in 1 resource instances") {
			t.Errorf("it waits, and says %q", got)
		}
		c.MustApply((&plan.Change{}).Remove(plantest.Read(c, held)))
		c.Settle(Plan)
		if c.Exists(ns) || !c.Exists(plantest.Pod("safe", nil)) {
			t.Error("the namespace should be gone, and nothing else")
		}
	})
}

func TestNamespaceWaitsForExtensions(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		ns := plantest.Create(c, plantest.Namespace("team"))
		config := plantest.Create(c, &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "team", Name: "a"}})
		plantest.Edit(c, ns, func(n *corev1.Namespace) { n.Status.Phase = corev1.NamespaceTerminating })
		c.Settle(plantest.Gathering(extensionContent{"team": {"APIService v1.example.com: busy"}}, Plan))
		if got := fmt.Sprint(plantest.Read(c, ns).Status.Conditions); c.Exists(config) || !strings.Contains(got, "v1.example.com: busy") {
			t.Errorf("ConfigMap exists: %v; conditions: %s", c.Exists(config), got)
		}
		c.Settle(Plan)
		if c.Exists(ns) {
			t.Error("the namespace stays")
		}
	})
}
