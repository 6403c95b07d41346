package e2e

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const namedThings = `apiVersion: v1
kind: Service
metadata: {name: front}
spec: {selector: {app: web}, ports: [{name: http, port: 80, targetPort: 8080}]}
---
apiVersion: v1
kind: Service
metadata: {name: sub}
spec: {clusterIP: None, selector: {app: peer}, ports: [{name: http, port: 8080}]}
---
apiVersion: v1
kind: Pod
metadata: {name: peer, labels: {app: peer}}
spec:
  hostname: first
  subdomain: sub
  containers: [{name: web, image: ` + webRef + `}]
---
apiVersion: v1
kind: Service
metadata: {name: db}
spec: {selector: {app: db}, ports: [{port: 8080}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: db
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec: {containers: [{name: web, image: ` + webRef + `}]}
---
apiVersion: v1
kind: Service
metadata: {name: out}
spec: {type: ExternalName, externalName: front.names.svc.cluster.local}
`

// TestNames looks names up from pods of both workers.
func TestNames(t *testing.T) {
	c := sharedCluster(t)
	p := deploy(t, c, "names", 2)
	if out, code := p.try(t, namedThings, "apply", "-f", "-"); code != 0 {
		t.Fatal(out)
	}
	p.run(t, "wait", "--for=condition=Ready", "pod/peer", "--timeout=300s")
	pods := mustRunningPods(t, c, p.namespace)
	if len(pods) != 2 {
		t.Fatalf("%d pods run", len(pods))
	}
	// found waits until each pod finds this; "" is nothing.
	found := func(t *testing.T, kind, name, want string) {
		t.Helper()
		c.await(t, 30*time.Second, name, func(ctx context.Context) error {
			for _, pod := range pods {
				got, err := c.workers[0].Get(ctx, "http://"+pod.ip+":8080/lookup/"+kind+"/"+name)
				if err != nil && want == "" && strings.Contains(err.Error(), "404") {
					continue
				}
				if err != nil || got != want {
					return fmt.Errorf("a pod on %s finds %q, %w", pod.node, got, errors.Join(err, errors.New("not "+want)))
				}
			}
			return nil
		})
	}
	service := func(t *testing.T, namespace, name string) *corev1.Service {
		t.Helper()
		s, err := c.client.CoreV1().Services(namespace).Get(t.Context(), name, metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	front := service(t, p.namespace, "front").Spec.ClusterIP
	peer, err := c.client.CoreV1().Pods(p.namespace).Get(t.Context(), "peer", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	t.Run("dns-cluster-names", func(t *testing.T) {
		ip := service(t, "default", "kubernetes").Spec.ClusterIP
		for _, name := range []string{"kubernetes.default", "kubernetes.default.svc", "kubernetes.default.svc.cluster.local"} {
			found(t, "host", name, ip)
		}
	})
	t.Run("dns-services", func(t *testing.T) {
		for _, name := range []string{"front", "front.names", "front.names.svc", "front.names.svc.cluster.local"} {
			found(t, "host", name, front)
		}
		found(t, "address", front, "front.names.svc.cluster.local.")
		found(t, "port", "_http._tcp.front.names.svc.cluster.local", "front.names.svc.cluster.local.:80")
		found(t, "host", "sub", peer.Status.PodIP)
		found(t, "port", "_http._tcp.sub.names.svc.cluster.local", "first.sub.names.svc.cluster.local.:8080")
	})
	t.Run("dns-pod-subdomain", func(t *testing.T) {
		found(t, "host", "first.sub.names.svc.cluster.local", peer.Status.PodIP)
		found(t, "host", "first.sub", peer.Status.PodIP)
		found(t, "address", peer.Status.PodIP, "first.sub.names.svc.cluster.local.")
	})
	t.Run("endpoints behind a cluster IP", func(t *testing.T) {
		for _, pod := range pods {
			dashed := strings.ReplaceAll(pod.ip, ".", "-")
			found(t, "host", dashed+".front", pod.ip)
			found(t, "host", dashed+".db.names.svc.cluster.local.", "")
		}
		p.run(t, "rollout", "status", "statefulset/db", "--timeout=300s")
		member := p.run(t, "get", "pod", "db-0", "-o", "jsonpath={.status.podIP}")
		found(t, "host", "db-0.db", member)
		found(t, "address", member, "db-0.db.names.svc.cluster.local.")
		found(t, "host", "db", service(t, p.namespace, "db").Spec.ClusterIP)
		p.run(t, "scale", "statefulset/db", "--replicas=0")
		found(t, "host", "db-0.db.names.svc.cluster.local.", "")
	})
	t.Run("setHostnameAsFQDN", func(t *testing.T) {
		p.run(t, "run", "long", "--image="+toolsRef, "--restart=Never", `--overrides={"spec":{"subdomain":"sub","setHostnameAsFQDN":true}}`,
			"--", "show", "/proc/sys/kernel/hostname")
		p.run(t, "wait", "--for=jsonpath={.status.phase}=Succeeded", "pod/long", "--timeout=300s")
		if got := p.run(t, "logs", "long"); !strings.Contains(got, "long.sub.names.svc.cluster.local") {
			t.Errorf("the pod sees the hostname %q", got)
		}
	})
	t.Run("dns-external-name", func(t *testing.T) {
		found(t, "alias", "out", "front.names.svc.cluster.local.")
		found(t, "host", "out", front)
		p.run(t, "patch", "service", "out", "-p", `{"spec":{"externalName":"sub.names.svc.cluster.local"}}`)
		found(t, "alias", "out", "sub.names.svc.cluster.local.")
		p.run(t, "patch", "service", "out", "-p", `{"spec":{"type":"ClusterIP","externalName":null,"ports":[{"port":80}]}}`)
		found(t, "host", "out", service(t, p.namespace, "out").Spec.ClusterIP)
	})
	t.Run("svc-clusterip-to-externalname", func(t *testing.T) {
		p.apply(t, "apiVersion: v1\nkind: Service\nmetadata: {name: turns}\nspec: {selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}\n")
		found(t, "host", "turns", service(t, p.namespace, "turns").Spec.ClusterIP)
		p.run(t, "patch", "service", "turns", "-p", `{"spec":{"type":"ExternalName","externalName":"sub.names.svc.cluster.local"}}`)
		if ip := service(t, p.namespace, "turns").Spec.ClusterIP; ip != "" {
			t.Errorf("it still has the address %s", ip)
		}
		found(t, "alias", "turns", "sub.names.svc.cluster.local.")
		found(t, "host", "turns", peer.Status.PodIP)
	})
	t.Run("servers and agents dead", func(t *testing.T) {
		t.Cleanup(func() { c.restore(t) })
		for _, h := range slices.Concat(c.servers, c.workers) {
			if err := h.Daemon.Kill(); err != nil {
				t.Fatal(err)
			}
		}
		found(t, "host", "front", front)
		found(t, "host", "nobody.names.svc.cluster.local.", "")
	})
}
