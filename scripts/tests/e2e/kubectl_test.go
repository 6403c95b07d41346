package e2e

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// webController is a ReplicationController of the web image.
func webController(name string, replicas int) string {
	return fmt.Sprintf(`apiVersion: v1
kind: ReplicationController
metadata: {name: %[1]s, labels: {app: %[1]s}}
spec:
  replicas: %[2]d
`, name, replicas) + setPods(name)
}

// TestConformanceOfKubectl does with kubectl and running pods what others' tests of conformance
// do. Each part is named by the id of its row.
func TestConformanceOfKubectl(t *testing.T) {
	c := sharedCluster(t)
	emptySpace(t, c, "hands-on")
	k := c.kubectl(t)
	k.namespace = "hands-on"
	running := func(t *testing.T, app string, want int) []corev1.Pod {
		t.Helper()
		var pods *corev1.PodList
		c.await(t, time.Minute, fmt.Sprintf("%d pods of %s", want, app), func(ctx context.Context) (err error) {
			if pods, err = c.client.CoreV1().Pods(k.namespace).List(ctx, metav1.ListOptions{LabelSelector: "app=" + app}); err != nil {
				return err
			}
			ready := 0
			for _, pod := range pods.Items {
				if pod.Status.Phase == corev1.PodRunning && pod.DeletionTimestamp == nil {
					ready++
				}
			}
			if len(pods.Items) != want || ready != want {
				return fmt.Errorf("%d pods, %d of them run", len(pods.Items), ready)
			}
			return nil
		})
		return pods.Items
	}

	t.Run("cluster-two-schedulable-nodes", func(t *testing.T) {
		nodes, err := c.client.CoreV1().Nodes().List(t.Context(), metav1.ListOptions{FieldSelector: "spec.unschedulable=false"})
		if err != nil || len(nodes.Items) < 2 {
			t.Fatalf("%d nodes take pods, %v", len(nodes.Items), err)
		}
		for _, node := range nodes.Items {
			if len(node.Spec.Taints) > 0 {
				t.Errorf("%s has the taints %v", node.Name, node.Spec.Taints)
			}
		}
	})
	t.Run("kubectl-rc-create-stop", func(t *testing.T) {
		k.steps(t, []step{{args: "create -f -", stdin: webController("short", 2), want: []string{"replicationcontroller/short created"}}})
		running(t, "short", 2)
		k.steps(t, []step{
			{args: "delete --grace-period=0 --force rc short", want: []string{`"short"`, "deleted"}},
			{args: "get rc,svc -l app=short --no-headers", want: []string{"No resources found"}},
		})
		running(t, "short", 0)
	})

	k.steps(t, []step{{args: "create -f -", stdin: webController("web", 2), want: []string{"created"}}})
	running(t, "web", 2)
	t.Run("kubectl-rc-scale", func(t *testing.T) {
		for _, n := range []int{1, 2} {
			k.run(t, "scale", "rc", "web", fmt.Sprint("--replicas=", n), "--timeout=5m")
			running(t, "web", n)
		}
	})
	pods := running(t, "web", 2)
	t.Run("kubectl-patch-annotate", func(t *testing.T) {
		for _, pod := range pods {
			k.run(t, "patch", "pod", pod.Name, "-p", `{"metadata":{"annotations":{"x":"y"}}}`)
		}
		for _, pod := range running(t, "web", 2) {
			if pod.Annotations["x"] != "y" {
				t.Errorf("%s has %v", pod.Name, pod.Annotations)
			}
		}
	})
	t.Run("kubectl-expose", func(t *testing.T) {
		k.run(t, "expose", "rc", "web", "--name=first", "--port=1234", "--target-port=8080")
		k.run(t, "expose", "service", "first", "--name=second", "--port=2345", "--target-port=8080")
		for name, port := range map[string]string{"first": "1234", "second": "2345"} {
			if got := k.run(t, "get", "service", name, "-o", "jsonpath={.spec.ports[*].port} {.spec.ports[*].targetPort}"); got != port+" 8080" {
				t.Errorf("service %s has the ports %s", name, got)
			}
			c.await(t, time.Minute, "endpoints of "+name, func(context.Context) error {
				got := k.run(t, "get", "endpointslices", "-l", "kubernetes.io/service-name="+name, "-o", "jsonpath={.items[*].ports[*].port} {.items[*].endpoints[*].targetRef.name}")
				if !strings.HasPrefix(got, "8080 ") || !strings.Contains(got, pods[0].Name) || !strings.Contains(got, pods[1].Name) {
					return fmt.Errorf("%q", got)
				}
				return nil
			})
		}
	})
	t.Run("kubectl-describe", func(t *testing.T) {
		for what, lines := range map[string][]string{
			"pod " + pods[0].Name: {"Name: " + pods[0].Name, "Namespace: hands-on", "Node: w", "Labels: app=web", "Annotations:", "Status: Running", "IP: 10.42.",
				"Controlled By: ReplicationController/web", "Image: " + webRef, "State: Running", "QoS Class: BestEffort"},
			"rc web": {"Name: web", "Namespace: hands-on", "Selector: app=web", "Labels: app=web", "Annotations:", "Replicas: 2 current / 2 desired",
				"Pods Status: 2 Running / 0 Waiting / 0 Succeeded / 0 Failed", "Pod Template:", "Image: " + webRef, "Events:", "SuccessfulCreate"},
			"service first": {"Name: first", "Namespace: hands-on", "Labels: app=web", "Annotations:", "Selector: app=web", "Type: ClusterIP", "IP: 10.43.",
				"Port: <unset> 1234/TCP", "TargetPort: 8080/TCP", "Endpoints: 10.42.", "Session Affinity: None"},
			"node w1": {"Name: w1", "Labels:", "Annotations:", "CreationTimestamp:", "Conditions:", "Type Status LastHeartbeatTime LastTransitionTime Reason Message",
				"Addresses:", "Capacity:", "Kernel Version:", "OS Image:", "Container Runtime Version:", "Kubelet Version:", "Non-terminated Pods:"},
			"namespace hands-on": {"Name: hands-on", "Labels:", "Annotations:", "Status: Active"},
		} {
			said := strings.Fields(k.run(t, append([]string{"describe"}, strings.Fields(what)...)...))
			for _, line := range lines {
				if !strings.Contains(strings.Join(said, " "), line) {
					t.Errorf("describe %s does not say %q:\n%s", what, line, strings.Join(said, " "))
				}
			}
		}
	})
	t.Run("kubectl-guestbook", func(t *testing.T) { keepsAnEntry(t, c) })
}
