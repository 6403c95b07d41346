package scheduling

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/deployment"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
)

// TestConformanceOfScheduling: each part is named by the id of its row.
func TestConformanceOfScheduling(t *testing.T) {
	holds := func(ip string) func(*corev1.Pod) {
		return func(p *corev1.Pod) {
			p.Spec.Containers[0].Ports = []corev1.ContainerPort{{ContainerPort: 80, HostPort: 8080, HostIP: ip, Protocol: corev1.ProtocolTCP}}
		}
	}
	selects := func(disk string) func(*corev1.Pod) {
		return func(p *corev1.Pod) { p.Spec.NodeSelector = map[string]string{"disk": disk} }
	}
	asks := func(cpu string) func(*corev1.Pod) {
		return func(p *corev1.Pod) {
			p.Spec.Containers[0].Resources.Requests = corev1.ResourceList{corev1.ResourceCPU: apiresource.MustParse(cpu)}
		}
	}
	for id, test := range map[string]struct {
		first, second func(*corev1.Pod)
		want          string // the second pod's node, or why it has none
	}{
		"sched-resource-limits":            {asks("4"), asks("3"), "Insufficient cpu"},
		"sched-node-selector-match":        {asks("1"), selects("fast"), "w1"},
		"sched-node-selector-no-match":     {asks("1"), selects("slow"), "node(s) didn't match Pod's node affinity/selector"},
		"sched-hostport-wildcard-conflict": {holds("0.0.0.0"), holds("127.0.0.1"), "node(s) didn't have free ports"},
	} {
		t.Run(id, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				plantest.Edit(c, c.ReadyNodes("w1")[0], func(n *corev1.Node) { n.Labels["disk"] = "fast" })
				for name, change := range map[string]func(*corev1.Pod){"first": test.first, "second": test.second} {
					pod := plantest.Pod(name, nil)
					change(pod)
					if name == "first" {
						pod.Spec.NodeName = "w1"
					}
					plantest.Create(c, pod)
				}
				c.SettleNew(NewPlanner)
				got := plantest.Read(c, plantest.Pod("second", nil))
				if why := podutil.Condition(got, corev1.PodScheduled).Message; got.Spec.NodeName != test.want && !strings.Contains(why, test.want) {
					t.Errorf("on node %q: %s", got.Spec.NodeName, why)
				}
			})
		})
	}
}

// TestConformanceOfRuntimeClasses: what the class costs counts on the node.
func TestConformanceOfRuntimeClasses(t *testing.T) {
	for id, test := range map[string]struct {
		overhead corev1.ResourceList
		node     string
	}{
		"runtimeclass-no-overhead":              {nil, "w1"},
		"runtimeclass-overhead":                 {corev1.ResourceList{corev1.ResourceCPU: apiresource.MustParse("10m")}, "w1"},
		"with more overhead than there is room": {corev1.ResourceList{corev1.ResourceCPU: apiresource.MustParse("2")}, ""},
	} {
		t.Run(id, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				c.ReadyNodes("w1")
				plantest.Create(c, &nodev1.RuntimeClass{ObjectMeta: metav1.ObjectMeta{Name: "plain"}, Handler: resource.RuntimeHandler,
					Overhead: &nodev1.Overhead{PodFixed: test.overhead}})
				set := plantest.ReplicaSet("web", 1)
				set.Spec.Template.Spec.RuntimeClassName = ptr.To("plain")
				set.Spec.Template.Spec.Containers[0].Resources.Requests = corev1.ResourceList{corev1.ResourceCPU: apiresource.MustParse("3")}
				plantest.Create(c, set)
				c.Settle(deployment.Plan)
				c.SettleNew(NewPlanner)
				pod := c.ActivePods("default")[0]
				if pod.Spec.NodeName != test.node || !apiequality.Semantic.DeepEqual(pod.Spec.Overhead, test.overhead) {
					t.Errorf("on node %q with the overhead %v, want %q and %v", pod.Spec.NodeName, pod.Spec.Overhead, test.node, test.overhead)
				}
			})
		})
	}
}

func TestLongSchedulingQueueHoldsUpNoOtherNamespace(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		plantest.Create(c, plantest.Namespace("quiet"))
		c.ReadyNodes("n1", "n2", "n3", "n4", "n5", "n6")
		for i := range passPlacements/2 + 10 {
			plantest.Create(c, plantest.Pod(fmt.Sprint("p", i), nil))
		}
		equal, lower := plantest.Pod("equal", nil), plantest.Pod("lower", nil)
		equal.Namespace, lower.Namespace, lower.Spec.Priority = "quiet", "quiet", new(int32(-1))
		plantest.Create(c, equal)
		plantest.Create(c, lower)
		if n := c.Plan(NewPlanner()); n != passPlacements/2+1 || plantest.Read(c, equal).Spec.NodeName == "" {
			t.Errorf("the first pass has bound %d pods; that of the quiet namespace is on %q", n, plantest.Read(c, equal).Spec.NodeName)
		}
		if n := c.Plan(NewPlanner()); n != 11 {
			t.Errorf("the second pass has bound %d pods, want 11", n)
		}
	})
}
