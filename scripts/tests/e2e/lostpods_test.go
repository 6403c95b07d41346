package e2e

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	goruntime "runtime"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netns"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/machines"
)

const dualStackConfig = "cluster-cidr: 10.42.0.0/16,fd00:42::/48\nservice-cidr: 10.43.0.0/16,fd00:43::/112\n" +
	"load-balancer-range: [10.99.0.200-10.99.0.220, 'fd00:99::200-fd00:99::220']\n"

const lostPodObjects = `apiVersion: v1
kind: Service
metadata: {name: db}
spec: {type: LoadBalancer, ipFamilyPolicy: RequireDualStack, publishNotReadyAddresses: true, selector: {role: db}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: v1
kind: Service
metadata: {name: all}
spec: {selector: {role: all}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: db}
spec: {ingressClassName: shepherd, defaultBackend: {service: {name: db, port: {number: 80}}}}
`

// TestFailoverWithoutICMP closes ICMP on a running cluster, and then unplugs a node with open connections.
//
//gate:release outages
func TestFailoverWithoutICMP(t *testing.T) {
	c := newClusterOn(t, machines.DualStack, 3, dualStackConfig)
	p := c.sheepctl(t)
	p.apply(t, webPod("w1", "w1", "all", "")+webPod("w2", "w2", "all", "")+webPod("w3", "w3", "all", "")+lostPodObjects)
	p.run(t, "wait", "--for=condition=Ready", "pod", "--all", "--timeout=300s")
	all := c.service(t, "default", "all").Spec.ClusterIP + ":80"
	for _, w := range c.workers {
		caller{c: c, from: w.Machine}.reaches(t, tcp, all, "w1", "w2", "w3")
	}
	for _, firewall := range []struct {
		name string
		set  func(*daemons.Host) error
	}{
		{"limited to 1/s", (*daemons.Host).LimitICMP},
		{"closed", (*daemons.Host).DropICMP},
		{"closed, like the nodes' ports", func(h *daemons.Host) error { return errors.Join(h.DropPort(9877), h.DropPort(10250)) }},
	} {
		eachHost(t, c.workers, firewall.set)
		<-time.After(2 * time.Second) // longer than the probes' timeout
		for _, w := range c.workers {
			served := map[string]int{}
			for range 90 {
				name, err := caller{c: c, from: w.Machine}.ask(t.Context(), tcp, all)
				noError(t, err)
				served[name]++
			}
			t.Logf("ICMP is %s: the connections of %s went to %v", firewall.name, w.Name, served)
			if min(served["w1"], served["w2"], served["w3"]) < 8 { // by chance, once in 100 million times
				t.Error("a replica gets too few")
			}
		}
	}
	if events := p.run(t, "get", "events", "--field-selector=reason=NodeUnreachable", "-o", "jsonpath={.items[*].message}"); events != "" {
		t.Fatal(events)
	}

	entry, victim := c.workers[0], c.workers[2]
	p.run(t, "label", "node", victim.Name, corev1.LabelNodeExcludeBalancers+"=true") // only the VIP's owner knows its clients
	p.apply(t, webPod("db", victim.Name, "db", ""))
	p.run(t, "wait", "--for=condition=Ready", "pod/db", "--timeout=300s")
	c.awaitOutput(t, p, "get service db -o jsonpath={.status.loadBalancer.ingress[1].ip}", "fd00:99::")
	routes := routesToDB(t, c, entry)
	var clients sync.WaitGroup
	bodies := map[string]io.Reader{}
	for name, r := range routes {
		c.await(t, 30*time.Second, name, func(ctx context.Context) (err error) {
			bodies[name], err = r.wait(ctx, t)
			return err
		})
	}
	noError(t, victim.Unplug())
	unplugged := time.Now()
	for name, body := range bodies {
		clients.Go(func() {
			_, err := io.ReadAll(body)
			t.Logf("%s: ended after %v", name, time.Since(unplugged).Round(100*time.Millisecond))
			if !errors.Is(err, routes[name].want) {
				t.Errorf("%s: %v, want %v", name, err, routes[name].want)
			}
		})
	}
	clients.Wait()
	caller{c: c, from: entry.Machine}.reaches(t, tcp, all, "w1", "w2")

	// Without its agent the node stays Lost, although its pods serve.
	noError(t, errors.Join(victim.Daemon.Kill(), victim.Plug()))
	for name, r := range routes {
		c.await(t, 30*time.Second, "again "+name, func(ctx context.Context) error {
			_, err := r.wait(ctx, t)
			return err
		})
	}
	c.awaitVerdict(t, victim.Name, wire.Lost)
}

// route is a client's way to a pod, and the error with which its loss must show there.
type route struct {
	dial    func(ctx context.Context, network, address string) (net.Conn, error)
	address string
	want    error
}

// routesToDB returns all routes to the pod db, of both families.
func routesToDB(t *testing.T, c *testCluster, entry *daemons.Host) map[string]route {
	db, pod := c.service(t, "default", "db"), dialFromPod(entry, c.pod(t, "default", entry.Name))
	routes := map[string]route{}
	for i, family := range db.Spec.IPFamilies {
		add := func(name string, r route, ip string, port int32) {
			r.address = net.JoinHostPort(ip, fmt.Sprint(port))
			routes[name+" over "+string(family)] = r
		}
		fromPod, fromDesk, node := route{dial: pod, want: syscall.ECONNRESET}, route{dial: c.desk.Dial, want: syscall.ECONNRESET}, []string{entry.IP, entry.IP6}[i]
		add("the cluster IP", fromPod, db.Spec.ClusterIPs[i], 80)
		add("the pod IP", fromPod, c.pod(t, "default", "db").Status.PodIPs[i].IP, 8080)
		add("the node port", fromDesk, node, db.Spec.Ports[0].NodePort)
		add("the VIP", fromDesk, db.Status.LoadBalancer.Ingress[i].IP, 80)
		add("the ingress proxy", route{dial: c.desk.Dial, want: io.ErrUnexpectedEOF}, node, 80)
	}
	return routes
}

// wait returns the body of a response that never ends. Its client sends nothing more, not even keepalives.
func (r route) wait(ctx context.Context, t *testing.T) (io.Reader, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	conn, err := r.dial(ctx, "tcp", r.address)
	if err != nil {
		return nil, err
	}
	t.Cleanup(func() { conn.Close() })
	_, err = io.WriteString(conn, "GET /wait HTTP/1.1\r\nHost: db\r\n\r\n")
	err = errors.Join(err, conn.(*net.TCPConn).SetKeepAlive(false), conn.SetDeadline(time.Now().Add(3*time.Minute)))
	if err != nil {
		return nil, err
	}
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return nil, err
	}
	if response.StatusCode != http.StatusOK {
		return nil, errors.New(response.Status)
	}
	return response.Body, nil
}

// dialFromPod returns a dialer in the network namespace of a pod.
func dialFromPod(w *daemons.Host, pod *corev1.Pod) func(context.Context, string, string) (net.Conn, error) {
	return func(ctx context.Context, network, address string) (conn net.Conn, err error) {
		ns, err := os.Open(fmt.Sprintf("/proc/%d/root%s/run/netns/%s", w.PID(), w.Dir, pod.UID))
		if err != nil {
			return nil, err
		}
		defer ns.Close()
		var thread sync.WaitGroup
		thread.Go(func() {
			goruntime.LockOSThread() // and never unlocked, so the thread ends with this goroutine
			err = netns.Set(netns.NsHandle(ns.Fd()))
			if err == nil {
				conn, err = (&net.Dialer{}).DialContext(ctx, network, address)
			}
		})
		thread.Wait()
		return conn, err
	}
}

// readyByNode counts the ready pods of an app.
func (c *testCluster) readyByNode(ctx context.Context, selector string) (map[string]int, error) {
	pods, err := c.client.CoreV1().Pods("default").List(ctx, metav1.ListOptions{LabelSelector: selector})
	if err != nil {
		return nil, err
	}
	ready := map[string]int{}
	for _, pod := range pods.Items {
		if s := pod.Status.ContainerStatuses; len(s) > 0 && s[0].Ready && pod.DeletionTimestamp == nil {
			ready[pod.Spec.NodeName]++
		}
	}
	return ready, nil
}
