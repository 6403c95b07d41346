package e2e

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/shepherd-project/shepherd/scripts/machines"
)

// webPod is a pod of the web image on a node. more is the rest of its container.
func webPod(name, node, role, more string) string {
	return fmt.Sprintf(`apiVersion: v1
kind: Pod
metadata: {name: %s, labels: {role: %s}}
spec:
  nodeName: %s
  terminationGracePeriodSeconds: 1
  containers: [{name: web, image: %s, readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 1}%s}]
---
`, name, role, node, webRef, more)
}

// hostPod is on its node's own network, at port 8090.
const hostPod = `apiVersion: v1
kind: Pod
metadata: {name: host, labels: {role: host}}
spec:
  nodeName: w1
  hostNetwork: true
  terminationGracePeriodSeconds: 1
  containers: [{name: web, image: ` + webRef + `, args: [-addr, ":8090"]}]
---
`

// space makes a namespace of the test's own with these pods.
func space(t testing.TB, c *testCluster, namespace, pods string) *clientProgram {
	t.Helper()
	p := emptySpace(t, c, namespace)
	p.apply(t, pods)
	p.run(t, "wait", "--for=condition=Ready", "pod", "--all", "--timeout=300s")
	return p
}

// emptySpace is a namespace of the test's own, which is deleted when the test ends.
func emptySpace(t testing.TB, c *testCluster, namespace string) *clientProgram {
	t.Helper()
	p := c.sheepctl(t)
	p.run(t, "create", "namespace", namespace)
	p.namespace = namespace
	p.afterwards(t, "delete", "namespace", namespace, "--timeout=300s")
	return p
}

func (p *clientProgram) apply(t testing.TB, manifest string) {
	t.Helper()
	if out, code := p.try(t, manifest, "apply", "-f", "-"); code != 0 {
		t.Fatalf("apply: %s", out)
	}
}

// caller is who asks: a pod, by way of its own node, or a machine.
type caller struct {
	c    *testCluster
	from *machines.Machine
	pod  string // its address and port, if it is one
}

// caller returns a running pod as one.
func (c *testCluster) caller(t testing.TB, namespace, name string) caller {
	t.Helper()
	pod := c.pod(t, namespace, name)
	for _, w := range c.workers {
		if w.Name == pod.Spec.NodeName {
			return caller{c: c, from: w.Machine, pod: pod.Status.PodIP + ":8080"}
		}
	}
	t.Fatalf("pod %s is on node %q", name, pod.Spec.NodeName)
	return caller{}
}

func (c *testCluster) pod(t testing.TB, namespace, name string) *corev1.Pod {
	t.Helper()
	pod, err := c.client.CoreV1().Pods(namespace).Get(t.Context(), name, metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return pod
}

func (c *testCluster) service(t testing.TB, namespace, name string) *corev1.Service {
	t.Helper()
	s, err := c.client.CoreV1().Services(namespace).Get(t.Context(), name, metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// tcp and udp ask who is at host:port, over a connection of its own or with a datagram.
// same does it from one port each time, as a program does that keeps its socket.
const (
	tcp  = "call"
	udp  = "ask"
	same = "ask?from=:5353"
)

// ask returns the name that answers.
func (a caller) ask(ctx context.Context, how, target string) (string, error) {
	address := "http://" + target + "/"
	if a.pod != "" {
		way, query, _ := strings.Cut(how, "?")
		address = "http://" + a.pod + "/" + way + "/" + url.PathEscape(target) + "?" + query
	} else if how != tcp {
		return "", errors.New("a machine asks over TCP only")
	}
	text, err := a.from.Get(ctx, address)
	if err != nil {
		return "", fmt.Errorf("%s %s: %w: %s", how, target, err, text)
	}
	name, _, _ := strings.Cut(text, " ")
	return name, nil
}

// reaches waits until all these pods answer and nobody else does; no names mean that
// there is no answer at all.
func (a caller) reaches(t testing.TB, how, target string, want ...string) {
	t.Helper()
	a.c.await(t, time.Minute, fmt.Sprintf("%s %s answered by %q", how, target, want), func(ctx context.Context) error {
		seen := map[string]bool{}
		for range 12 * max(len(want), 1) {
			name, err := a.ask(ctx, how, target)
			switch {
			case len(want) == 0 && err != nil && ctx.Err() == nil:
				return nil
			case err != nil:
				return err
			case !slices.Contains(want, name):
				return fmt.Errorf("%q answers", name)
			}
			if seen[name] = true; len(seen) == len(want) && len(want) > 1 {
				return nil
			}
		}
		if len(seen) != len(want) {
			return fmt.Errorf("only %v answer", seen)
		}
		return nil
	})
}

// sticks waits until one pod answers each time, and returns its name.
func (a caller) sticks(t *testing.T, target string) (name string) {
	t.Helper()
	a.c.await(t, time.Minute, "one pod that answers at "+target, func(ctx context.Context) error {
		name = ""
		for range 20 {
			next, err := a.ask(ctx, tcp, target)
			if err != nil || name != "" && next != name {
				return errors.Join(err, fmt.Errorf("%q answers after %q", next, name))
			}
			name = next
		}
		return nil
	})
	return name
}

// TestTraffic has one test for each behaviour of the network that the independent suite
// names, and some more, with pods that ask and pods that answer.
func TestTraffic(t *testing.T) {
	c := sharedCluster(t)
	backs := []string{"one", "two", "three"}
	p := space(t, c, "traffic", webPod("client", "w1", "client", "")+hostPod+
		webPod("one", "w1", "back", "")+webPod("two", "w2", "back", "")+webPod("three", "w2", "back", ""))
	client := c.caller(t, p.namespace, "client")
	onHost := caller{c: c, from: c.workers[0].Machine, pod: c.workers[0].IP + ":8090"}
	desk := caller{c: c, from: c.desk}

	each := func(from caller, how string) func(*testing.T) {
		return func(t *testing.T) {
			for _, name := range backs {
				from.reaches(t, how, c.pod(t, p.namespace, name).Status.PodIP+":8080", name)
			}
		}
	}
	t.Run("net-pod-to-pod-http", each(client, tcp))
	t.Run("net-pod-to-pod-udp", each(client, udp))
	t.Run("net-node-to-pod-udp", each(onHost, udp))
	t.Run("hostport-no-conflict-by-ip-and-protocol", func(t *testing.T) { sharedHostPort(t, p, client, onHost) })

	// serve makes a Service of the three pods, or of those with another role.
	serve := func(t *testing.T, name, spec string) *corev1.Service {
		t.Helper()
		p.apply(t, fmt.Sprintf("apiVersion: v1\nkind: Service\nmetadata: {name: %s}\nspec: {%s}\n", name, spec))
		return c.service(t, p.namespace, name)
	}
	const toBacks = "selector: {role: back}, ports: [{port: 80, targetPort: 8080}]"
	nodePort := func(s *corev1.Service, node int) string {
		return fmt.Sprintf("%s:%d", c.workers[node].IP, s.Spec.Ports[0].NodePort)
	}
	affinity := func(t *testing.T, s *corev1.Service, wish corev1.ServiceAffinity) {
		t.Helper()
		p.run(t, "patch", "service", s.Name, "-p", fmt.Sprintf(`{"spec":{"sessionAffinity":%q}}`, wish))
	}
	switches := func(t *testing.T, s *corev1.Service, target string) {
		t.Helper()
		client.sticks(t, target)
		affinity(t, s, corev1.ServiceAffinityNone)
		client.reaches(t, tcp, target, backs...)
		affinity(t, s, corev1.ServiceAffinityClientIP)
		client.sticks(t, target)
	}
	t.Run("svc-affinity-nodeport", func(t *testing.T) {
		s := serve(t, "sticky", toBacks+", type: NodePort, sessionAffinity: ClientIP")
		for node := range c.workers {
			for _, from := range []caller{client, desk} {
				if first, second := from.sticks(t, nodePort(s, node)), from.sticks(t, nodePort(s, node)); first != second {
					t.Errorf("%s answered, and then %s", first, second)
				}
			}
		}
	})
	t.Run("svc-affinity-switch-nodeport", func(t *testing.T) {
		s := serve(t, "switch-nodeport", toBacks+", type: NodePort, sessionAffinity: ClientIP")
		switches(t, s, nodePort(s, 1))
	})
	t.Run("svc-affinity-switch-clusterip", func(t *testing.T) {
		s := serve(t, "switch", toBacks+", sessionAffinity: ClientIP")
		switches(t, s, s.Spec.ClusterIP+":80")
	})
	t.Run("a session ends after its timeout", func(t *testing.T) {
		s := serve(t, "brief", toBacks+", sessionAffinity: ClientIP, sessionAffinityConfig: {clientIP: {timeoutSeconds: 1}}")
		seen := map[string]bool{}
		if err := wait.PollUntilContextTimeout(t.Context(), 1200*time.Millisecond, 2*time.Minute, true, func(ctx context.Context) (bool, error) {
			if name, err := client.ask(ctx, tcp, s.Spec.ClusterIP+":80"); err == nil { // the node may not know the Service yet
				seen[name] = true
			}
			return len(seen) > 1, nil
		}); err != nil {
			t.Errorf("only %v responded: %v", seen, err)
		}
	})
	t.Run("a sticky client moves on when its pod does not serve any more", func(t *testing.T) {
		s := serve(t, "leaves", toBacks+", sessionAffinity: ClientIP")
		at := s.Spec.ClusterIP + ":80"
		first := client.sticks(t, at)
		p.run(t, "label", "pod", first, "role=away", "--overwrite")
		c.await(t, time.Minute, "another pod than "+first, func(ctx context.Context) error {
			next, err := client.ask(ctx, tcp, at)
			if err == nil && next == first {
				err = errors.New("it still answers")
			}
			return err
		})
		client.sticks(t, at)
		p.run(t, "label", "pod", first, "role=back", "--overwrite")
	})
	t.Run("svc-same-port-tcp-udp", func(t *testing.T) {
		const tcpPort, udpPort = "{name: t, port: 80, targetPort: 8080}", "{name: u, port: 80, targetPort: 8080, protocol: UDP}"
		s := serve(t, "both", "selector: {role: back}, ports: ["+tcpPort+", "+udpPort+"]")
		at := s.Spec.ClusterIP + ":80"
		client.reaches(t, tcp, at, backs...)
		client.reaches(t, udp, at, backs...)
		c.await(t, time.Minute, "an answer to the client's own port", func(ctx context.Context) error { _, err := client.ask(ctx, same, at); return err })
		p.run(t, "patch", "service", "both", "--type=json", "-p", `[{"op":"remove","path":"/spec/ports/1"}]`)
		client.reaches(t, udp, at)
		client.reaches(t, same, at)
		client.reaches(t, tcp, at, backs...)
		p.run(t, "patch", "service", "both", "--type=json", "-p", `[{"op":"replace","path":"/spec/ports/0/protocol","value":"UDP"}]`)
		client.reaches(t, tcp, at)
		client.reaches(t, udp, at, backs...)
	})
	t.Run("svc-externalname-to-nodeport", func(t *testing.T) {
		serve(t, "out", "type: ExternalName, externalName: elsewhere.example")
		p.run(t, "patch", "service", "out", "-p", `{"spec":{"type":"NodePort","externalName":null,"selector":{"role":"back"},"ports":[{"port":80,"targetPort":8080}]}}`)
		s := c.service(t, p.namespace, "out")
		client.reaches(t, tcp, "out:80", backs...)
		client.reaches(t, tcp, s.Spec.ClusterIP+":80", backs...)
		for node := range c.workers {
			client.reaches(t, tcp, nodePort(s, node), backs...)
			desk.reaches(t, tcp, nodePort(s, node), backs...)
		}
	})
	t.Run("svc-basic-endpoints", func(t *testing.T) {
		s := serve(t, "grows", "selector: {role: grows}, ports: [{port: 80, targetPort: 8080}]")
		now := func(pods ...string) {
			t.Helper()
			c.await(t, time.Minute, fmt.Sprintf("endpoints %q", pods), func(ctx context.Context) error {
				ready, err := endpoints(ctx, c, p.namespace, s.Name)
				if err != nil {
					return err
				}
				var names []string
				for _, e := range ready {
					names = append(names, e.TargetRef.Name)
				}
				slices.Sort(names)
				if !slices.Equal(names, pods) {
					return fmt.Errorf("they are %q", names)
				}
				return nil
			})
			client.reaches(t, tcp, s.Spec.ClusterIP+":80", pods...)
		}
		now()
		p.apply(t, webPod("grows-a", "w1", "grows", ""))
		now("grows-a")
		p.apply(t, webPod("grows-b", "w2", "grows", ""))
		now("grows-a", "grows-b")
		p.run(t, "delete", "pod", "grows-a", "--timeout=300s")
		now("grows-b")
		p.run(t, "delete", "pod", "grows-b", "--timeout=300s")
		now()
	})
	t.Run("svc-multiport-endpoints", func(t *testing.T) {
		podsOfEachPort(t, p, client, serve(t, "ports", "selector: {role: ports}, ports: [{name: a, port: 80, targetPort: one}, {name: b, port: 81, targetPort: two}]"))
	})
	t.Run("a socket outlives the pods that answer it", func(t *testing.T) {
		p.apply(t, webPod("old", "w2", "renewed", ""))
		s := serve(t, "renewed", "selector: {role: renewed}, ports: [{port: 80, targetPort: 8080, protocol: UDP}]")
		client.reaches(t, same, s.Spec.ClusterIP+":80", "old")
		p.run(t, "delete", "pod", "old", "--timeout=300s")
		client.reaches(t, same, s.Spec.ClusterIP+":80")
		p.apply(t, webPod("new", "w1", "renewed", ""))
		c.await(t, time.Minute, "the new endpoint", func(ctx context.Context) error {
			ready, err := endpoints(ctx, c, p.namespace, s.Name)
			if err == nil && len(ready) == 0 {
				err = errors.New("there is none")
			}
			return err
		})
		came := time.Now()
		client.reaches(t, same, s.Spec.ClusterIP+":80", "new")
		t.Logf("the socket reaches the new endpoint %v after it came", time.Since(came))
	})
	t.Run("two Services ask for one external address", func(t *testing.T) { oneExternalAddress(t, p, desk, backs) })
	t.Run("externalTrafficPolicy Local", func(t *testing.T) {
		s := serve(t, "local", "type: NodePort, externalTrafficPolicy: Local, selector: {role: back}, ports: [{port: 80, targetPort: 8080}]")
		desk.reaches(t, tcp, nodePort(s, 0), "one")
		desk.reaches(t, tcp, nodePort(s, 1), "two", "three")
		for node := range c.workers {
			seen, err := c.desk.Get(t.Context(), "http://"+nodePort(s, node)+"/caller")
			if err != nil || !strings.HasPrefix(seen, c.desk.IP+":") {
				t.Errorf("%s asks, and the pod sees %q, %v", c.desk.IP, seen, err)
			}
		}
		client.reaches(t, tcp, s.Spec.ClusterIP+":80", backs...)
		p.run(t, "patch", "pod", "one", "-p", `{"metadata":{"labels":{"role":"gone"}}}`)
		desk.reaches(t, tcp, nodePort(s, 0))
	})
}

// sharedHostPort has three pods of the first worker share a number.
func sharedHostPort(t *testing.T, p *clientProgram, client, onHost caller) {
	ip := onHost.c.workers[0].IP
	port := func(ip, protocol string) string {
		return fmt.Sprintf(", ports: [{containerPort: 8080, hostPort: 4321, hostIP: %s, protocol: %s}]", ip, protocol)
	}
	p.apply(t, webPod("inside", "w1", "port", port("127.0.0.1", "TCP"))+
		webPod("outside", "w1", "port", port(ip, "TCP"))+webPod("datagrams", "w1", "port", port(ip, "UDP")))
	p.run(t, "wait", "--for=condition=Ready", "pod", "-l", "role=port", "--timeout=300s")
	onHost.reaches(t, tcp, "127.0.0.1:4321", "inside")
	onHost.reaches(t, tcp+"?from="+ip+":0", "127.0.0.1:4321", "inside")
	onHost.reaches(t, tcp, ip+":4321", "outside")
	onHost.reaches(t, udp, ip+":4321", "datagrams")
	client.reaches(t, tcp, ip+":4321", "outside")
	client.reaches(t, udp, ip+":4321", "datagrams")
	caller{c: client.c, from: client.c.desk}.reaches(t, tcp, ip+":4321", "outside")
}
