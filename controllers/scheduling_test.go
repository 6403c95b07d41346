package controllers

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource"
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
			bubble(t, func(t *testing.T, c *testCluster) {
				edit(c, c.healthy("w1")[0], func(n *corev1.Node) { n.Labels["disk"] = "fast" })
				for name, change := range map[string]func(*corev1.Pod){"first": test.first, "second": test.second} {
					pod := testPod(name, nil)
					change(pod)
					if name == "first" {
						pod.Spec.NodeName = "w1"
					}
					create(c, pod)
				}
				c.settleNew(newSchedulingPlanner)
				got := read(c, testPod("second", nil))
				if why := podCondition(got, corev1.PodScheduled).Message; got.Spec.NodeName != test.want && !strings.Contains(why, test.want) {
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
			bubble(t, func(t *testing.T, c *testCluster) {
				c.healthy("w1")
				create(c, &nodev1.RuntimeClass{ObjectMeta: metav1.ObjectMeta{Name: "plain"}, Handler: resource.RuntimeHandler,
					Overhead: &nodev1.Overhead{PodFixed: test.overhead}})
				set := testReplicaSet("web", 1)
				set.Spec.Template.Spec.RuntimeClassName = ptr.To("plain")
				set.Spec.Template.Spec.Containers[0].Resources.Requests = corev1.ResourceList{corev1.ResourceCPU: apiresource.MustParse("3")}
				create(c, set)
				c.settle(planReplication)
				c.settleNew(newSchedulingPlanner)
				pod := c.activePods("default")[0]
				if pod.Spec.NodeName != test.node || !apiequality.Semantic.DeepEqual(pod.Spec.Overhead, test.overhead) {
					t.Errorf("on node %q with the overhead %v, want %q and %v", pod.Spec.NodeName, pod.Spec.Overhead, test.node, test.overhead)
				}
			})
		})
	}
}
