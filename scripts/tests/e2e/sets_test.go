package e2e

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// setPods is the template of all sets; only the label differs.
func setPods(app string) string {
	return fmt.Sprintf(`  template:
    metadata: {labels: {app: %s}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: web, image: %s, readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 1}}]
---
`, app, webRef)
}

var setsManifest = `apiVersion: v1
kind: Service
metadata: {name: db}
spec: {clusterIP: None, selector: {app: db}, ports: [{port: 8080}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  replicas: 2
  serviceName: db
  selector: {matchLabels: {app: db}}
` + setPods("db") + `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: each}
spec:
  selector: {matchLabels: {app: each}}
` + setPods("each") + `apiVersion: v1
kind: ReplicationController
metadata: {name: old}
spec:
  replicas: 2
` + setPods("old") + `apiVersion: apps/v1
kind: ReplicaSet
metadata: {name: plain}
spec:
  replicas: 2
  selector: {matchLabels: {app: plain}}
` + setPods("plain")

// TestSets runs the kinds of workloads that are no Deployments, and rolls them as a user does.
func TestSets(t *testing.T) {
	c := sharedCluster(t)
	p := c.sheepctl(t)
	p.run(t, "create", "namespace", "sets")
	p.namespace = "sets"
	p.afterwards(t, "delete", "namespace", "sets", "--timeout=300s")
	p.apply(t, setsManifest)
	settled := func(t *testing.T) {
		t.Helper()
		for _, set := range []string{"statefulset/db", "daemonset/each"} {
			p.run(t, "rollout", "status", set, "--timeout=300s")
		}
	}
	settled(t)
	addresses := func(t *testing.T, app string) map[string]string { // by the node of the pod
		t.Helper()
		pods, err := c.client.CoreV1().Pods(p.namespace).List(t.Context(), metav1.ListOptions{LabelSelector: "app=" + app})
		if err != nil {
			t.Fatal(err)
		}
		at := map[string]string{}
		for _, pod := range pods.Items {
			at[pod.Spec.NodeName] = pod.Status.PodIP
		}
		return at
	}
	t.Run("daemonset-simple", func(t *testing.T) {
		if at := addresses(t, "each"); len(at) != len(c.workers) {
			t.Errorf("pods are at %v, want one on each of %d workers", at, len(c.workers))
		}
	})
	t.Run("names of stateful pods", func(t *testing.T) {
		pod := c.pod(t, p.namespace, "db-1")
		for _, ip := range addresses(t, "each") {
			c.await(t, 20*time.Second, "db-1.db", func(ctx context.Context) error {
				got, err := c.workers[0].Get(ctx, "http://"+ip+":8080/lookup/host/db-1.db")
				if err == nil && got != pod.Status.PodIP {
					err = fmt.Errorf("it is %q, and the pod is at %s", got, pod.Status.PodIP)
				}
				return err
			})
		}
	})
	for id, app := range map[string]string{"rc-serves-from-each-replica": "old", "rs-serves-from-each-replica": "plain"} {
		t.Run(id, func(t *testing.T) {
			c.await(t, 30*time.Second, "both replicas", func(ctx context.Context) error {
				pods, err := c.client.CoreV1().Pods(p.namespace).List(ctx, metav1.ListOptions{LabelSelector: "app=" + app})
				if err != nil {
					return err
				}
				if len(pods.Items) != 2 {
					return fmt.Errorf("%d pods", len(pods.Items))
				}
				for _, pod := range pods.Items {
					said, err := c.workers[0].Get(ctx, "http://"+pod.Status.PodIP+":8080/")
					if err == nil && !strings.HasPrefix(said, pod.Name+" up") {
						err = fmt.Errorf("pod %s says %q", pod.Name, said)
					}
					if err != nil {
						return err
					}
				}
				return nil
			})
		})
	}
	t.Run("an autoscaler follows what the pods use", func(t *testing.T) {
		p.run(t, "autoscale", "replicationcontroller", "old", "--min=1", "--max=3", "--memory=1Ki")
		c.await(t, 30*time.Second, "a third replica", func(context.Context) error {
			if got := p.run(t, "get", "rc", "old", "-o", "jsonpath={.status.readyReplicas}"); got != "3" {
				return fmt.Errorf("%s are ready: %s", got, p.run(t, "describe", "hpa", "old"))
			}
			return nil
		})
		if got := p.run(t, "get", "hpa", "old"); strings.Contains(got, "<unknown>") {
			t.Errorf("nothing was measured:\n%s", got)
		}
	})
	t.Run("rollouts", func(t *testing.T) {
		variables := func() string {
			return p.run(t, "get", "pods", "-l", "app in (db, each)", "-o", "jsonpath={.items[*].spec.containers[0].env[*].value}")
		}
		p.run(t, "set", "env", "statefulset/db", "daemonset/each", "V=two")
		settled(t)
		if got := variables(); got != strings.TrimSpace(strings.Repeat("two ", 2+len(c.workers))) {
			t.Errorf("after the change pods have V=%q", got)
		}
		for _, set := range []string{"statefulset/db", "daemonset/each"} {
			if got := p.run(t, "rollout", "history", set); !strings.Contains(got, "\n2 ") {
				t.Errorf("history: %s", got)
			}
			if got := p.run(t, "rollout", "history", set, "--revision=2"); !strings.Contains(got, "two") {
				t.Errorf("revision 2: %s", got)
			}
			p.run(t, "rollout", "undo", set)
		}
		settled(t)
		if got := variables(); got != "" {
			t.Errorf("after the undo pods have V=%q", got)
		}
		before := p.run(t, "get", "pods", "-l", "app=each", "-o", "name")
		p.run(t, "rollout", "restart", "daemonset/each")
		settled(t)
		for pod := range strings.Lines(p.run(t, "get", "pods", "-l", "app=each", "-o", "name")) {
			if strings.Contains(before, pod) {
				t.Errorf("%s was not restarted", pod)
			}
		}
	})
}
