package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/machines"
)

// peerObjects run testdata/peer. A pod of a StatefulSet is not given up when its node is Lost.
const peerObjects = `apiVersion: apps/v1
kind: KIND
metadata: {name: NAME, labels: {role: ROLE}}
spec:
  selector: {matchLabels: {app: NAME}}
  template:
    metadata: {labels: {app: NAME, role: ROLE, group: GROUP}}
    spec:
      nodeSelector: {kubernetes.io/hostname: NODE}
      containers: [{name: peer, image: "e2e/peer:1"}]
---
apiVersion: v1
kind: Service
metadata: {name: NAME}
spec:
  type: LoadBalancer
  ipFamilyPolicy: RequireDualStack
  selector: {app: NAME}
  ports: [{name: tcp, port: 8080}, {name: udp, port: 8080, protocol: UDP}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: NAME}
spec:
  ingressClassName: shepherd
  rules:
  - host: NAME.test
    http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: NAME, port: {name: tcp}}}}]}
---
`

const peerPolicy = `apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: guarded}
spec:
  podSelector: {matchLabels: {group: guarded}}
  ingress:
  - from: &peers
    - podSelector: {matchLabels: {group: guarded}}
    - {namespaceSelector: {}, podSelector: {matchLabels: {app.kubernetes.io/name: shepherd-ingress}}}
    - ipBlock: {cidr: 10.99.0.0/16}
    - ipBlock: {cidr: "fd00:99::/64"}
  egress: [{to: *peers}]
`

// peerGroups have a pod of each role. Only the second group has a NetworkPolicy.
var peerGroups = []string{"plain", "guarded"}

// peerLab is a cluster in which the faults hit the subjects, or their node.
type peerLab struct {
	*testCluster
	p             *clientProgram
	entry, victim *daemons.Host
	states        []string // those that connect gives to its connections

	subjects    []*tcpPeer
	connections []*peerConnection
	flows       []udpFlow
}

// tcpPeer is a pod, or the client on the desk.
type tcpPeer struct {
	name, role string
	machine    *machines.Machine
	address    string
	node       *daemons.Host
	pod        *corev1.Pod
	service    *corev1.Service
}

// peerConnection is one cell of the table.
type peerConnection struct {
	name, path, state string
	client, server    *tcpPeer
}

// udpFlow is a socket that has reached a subject through its Service.
type udpFlow struct {
	net.Conn
	to string
}

func newPeerLab(t *testing.T) *peerLab {
	c := newClusterOn(t, machines.DualStack, 3, dualStackConfig)
	l := &peerLab{testCluster: c, p: c.sheepctl(t), entry: c.workers[0], victim: c.workers[2]}
	l.states = []string{"idle", "sending", "receiving", "unsent"}
	program := filepath.Join(binDir, "peer")
	build := exec.Command("go", "build", "-o", program, "./testdata/peer")
	build.Env, build.Stderr = append(os.Environ(), "CGO_ENABLED=0"), t.Output()
	noError(t, build.Run())
	c.importProgram(t, program, "e2e/peer:1")
	visitor := &daemons.Daemon{Path: program, Machine: c.desk, Log: filepath.Join(c.dir, "peer.log")}
	noError(t, visitor.Start())
	t.Cleanup(func() { noError(t, visitor.Kill()) })

	// The VIPs stay on w2, which no fault hits: only a VIP's owner knows its clients.
	l.p.run(t, "label", "node", "w1", "w3", corev1.LabelNodeExcludeBalancers+"=true", wire.LabelIngressRole+"=")
	manifest := ""
	for _, group := range peerGroups {
		for _, w := range []struct{ role, kind, node string }{
			{"subject", "Deployment", "w3"}, {"near", "StatefulSet", "w3"}, {"far", "Deployment", "w1"},
		} {
			r := strings.NewReplacer("NAME", group+"-"+w.role, "ROLE", w.role, "GROUP", group, "KIND", w.kind, "NODE", w.node)
			manifest += r.Replace(peerObjects)
		}
	}
	l.p.apply(t, manifest+peerPolicy)
	return l
}

func (p *tcpPeer) get(ctx context.Context, path string) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+p.address+path, nil)
	if err != nil {
		return nil, err
	}
	transport := &http.Transport{DialContext: p.machine.Dial, DisableKeepAlives: true}
	response, err := (&http.Client{Transport: transport, Timeout: 10 * time.Second}).Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = errors.New(string(body))
	}
	return body, err
}

// awaitPeer returns the one pod of a workload, without connections.
func (l *peerLab) awaitPeer(t *testing.T, group, role string, node *daemons.Host) *tcpPeer {
	t.Helper()
	p := &tcpPeer{name: group + "-" + role, role: role, machine: node.Machine, node: node}
	l.await(t, 30*time.Second, p.name, func(ctx context.Context) error {
		pods, err := l.client.CoreV1().Pods("default").List(ctx, metav1.ListOptions{LabelSelector: "app=" + p.name})
		if err != nil {
			return err
		}
		live := slices.DeleteFunc(pods.Items, func(pod corev1.Pod) bool {
			return pod.Status.Phase == corev1.PodFailed || pod.Status.Phase == corev1.PodSucceeded
		})
		if len(live) != 1 || live[0].DeletionTimestamp != nil || len(live[0].Status.PodIPs) != 2 {
			return fmt.Errorf("its %d pods are not one that runs", len(live))
		}
		p.pod, p.address, p.service = &live[0], live[0].Status.PodIP+":8080", l.service(t, "default", p.name)
		if len(p.service.Status.LoadBalancer.Ingress) != 2 {
			return errors.New("it lacks a VIP")
		}
		_, err = p.get(ctx, "/forget")
		return err
	})
	return p
}

// connect replaces all connections, once the cluster is healthy.
func (l *peerLab) connect(t *testing.T) {
	l.await(t, time.Minute, "healthy nodes", l.nodesInService)
	l.subjects, l.connections, l.flows = nil, nil, nil
	desk := &tcpPeer{name: "desk", role: "desk", machine: l.desk, address: "127.0.0.1:8080"}
	l.await(t, 10*time.Second, "the desk's peer", func(ctx context.Context) error {
		_, err := desk.get(ctx, "/forget")
		return err
	})
	for _, group := range peerGroups {
		subject := l.awaitPeer(t, group, "subject", l.victim)
		near := l.awaitPeer(t, group, "near", l.victim)
		far := l.awaitPeer(t, group, "far", l.entry)
		l.subjects = append(l.subjects, subject)
		for _, pair := range [][2]*tcpPeer{
			{far, subject}, {near, subject}, {desk, subject}, {subject, far}, {subject, near}, {near, far},
		} {
			l.connectPair(t, pair[0], pair[1])
		}
		for family := range 2 {
			l.openFlows(t, dialFromPod(far.node, far.pod), subject, l.pathsTo(subject, l.entry, family, 1))
		}
	}
	l.awaitFlows(t)
	t.Logf("%d connections and %d UDP flows", len(l.connections), len(l.flows))
}

// pathsTo returns the addresses of one of a server's ports.
func (l *peerLab) pathsTo(server *tcpPeer, entry *daemons.Host, family, port int) map[string]string {
	node, s := []string{entry.IP, entry.IP6}[family], server.service
	return map[string]string{
		"pod IP":     net.JoinHostPort(server.pod.Status.PodIPs[family].IP, "8080"),
		"cluster IP": net.JoinHostPort(s.Spec.ClusterIPs[family], "8080"),
		"node port":  net.JoinHostPort(node, fmt.Sprint(s.Spec.Ports[port].NodePort)),
		"VIP":        net.JoinHostPort(s.Status.LoadBalancer.Ingress[family].IP, "8080"),
		"proxy":      net.JoinHostPort(node, "80"),
	}
}

func (l *peerLab) connectPair(t *testing.T, client, server *tcpPeer) {
	// These are the modes of the client and the server. With unsent data, the subject's peer does not read.
	modes := map[string][2]string{
		"idle": {"read", "read"}, "sending": {"write", "read"}, "receiving": {"read", "write"}, "unsent": {"", "fill"},
		"farewell": {"slow", "farewell"},
	}
	if client.role == "subject" {
		modes["unsent"], modes["farewell"] = [2]string{"fill", ""}, [2]string{"farewell", "slow"}
	}
	entry := l.entry
	if client.node == server.node {
		entry = client.node
	}
	for family := range 2 {
		for path, to := range l.pathsTo(server, entry, family, 0) {
			if client.role == "desk" && (path == "pod IP" || path == "cluster IP") {
				continue
			}
			for _, state := range l.states {
				mode := modes[state]
				if path == "proxy" && state == "unsent" {
					continue // the proxy takes the data
				}
				name := fmt.Sprintf("%s to %s by %s %s, %s", client.name, server.name, path, to, state)
				query := url.Values{"name": {name}, "to": {to}, "host": {server.name + ".test"}}
				query["client"], query["server"] = mode[:1], mode[1:]
				l.await(t, 10*time.Second, name, func(ctx context.Context) error {
					_, err := client.get(ctx, "/open?"+query.Encode())
					return err
				})
				l.connections = append(l.connections, &peerConnection{name, path, state, client, server})
			}
		}
	}
}

type dialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

func (l *peerLab) openFlows(t *testing.T, fromPod dialFunc, to *tcpPeer, paths map[string]string) {
	for path, dial := range map[string]dialFunc{"cluster IP": fromPod, "node port": l.desk.Dial, "VIP": l.desk.Dial} {
		c, err := dial(t.Context(), "udp", paths[path])
		noError(t, err)
		t.Cleanup(func() { c.Close() })
		l.flows = append(l.flows, udpFlow{c, to.name})
	}
}

// awaitFlows waits until each UDP socket reaches a pod of its Service.
func (l *peerLab) awaitFlows(t *testing.T) {
	t.Helper()
	for _, f := range l.flows {
		l.await(t, 30*time.Second, "the UDP flow to "+f.RemoteAddr().String(), func(context.Context) error {
			_, err := f.Write([]byte("?"))
			if err := errors.Join(err, f.SetReadDeadline(time.Now().Add(time.Second))); err != nil {
				return err
			}
			reply := make([]byte, 100)
			n, err := f.Read(reply)
			if err == nil && !strings.HasPrefix(string(reply[:n]), f.to) {
				err = fmt.Errorf("%s replies", reply[:n])
			}
			return err
		})
	}
}

// socketState is what a peer's kernel says of a connection.
type socketState struct {
	State    string // open, closed or reset
	Received int
}

// socketStates asks each peer at most once.
type socketStates map[*tcpPeer]map[string]socketState

func (s socketStates) of(ctx context.Context, c *peerConnection, end *tcpPeer) (socketState, error) {
	if s[end] == nil {
		body, err := end.get(ctx, "/states")
		if err != nil {
			return socketState{}, err
		}
		var all map[string]socketState
		if err := json.Unmarshal(body, &all); err != nil {
			return socketState{}, err
		}
		s[end] = all
	}
	return s[end][c.name], nil
}

// expectation returns the states that one end of a connection may have, or none if that end is not looked at.
type expectation func(c *peerConnection, end, other *tcpPeer) []string

// expect waits until all connections are as expected, and logs the time since the call.
func (l *peerLab) expect(t *testing.T, evidence string, want expectation) {
	t.Helper()
	began := time.Now()
	l.await(t, 5*time.Second, "after "+evidence, func(ctx context.Context) error {
		var wrong []error
		states := socketStates{}
		for _, c := range l.connections {
			for end, other := range map[*tcpPeer]*tcpPeer{c.client: c.server, c.server: c.client} {
				allowed := want(c, end, other)
				if allowed == nil {
					continue
				}
				got, err := states.of(ctx, c, end)
				if err != nil {
					return err
				}
				if !slices.Contains(allowed, got.State) {
					wrong = append(wrong, fmt.Errorf("%s: %q at %s, want %v", c.name, got.State, end.name, allowed))
				}
			}
		}
		return errors.Join(wrong...)
	})
	t.Logf("all ends are as expected %v after %s", time.Since(began).Round(10*time.Millisecond), evidence)
}

// awaitData waits until each sending client has delivered about two more seconds of its data.
func (l *peerLab) awaitData(t *testing.T) {
	t.Helper()
	const twoSeconds = 1000
	before := socketStates{}
	for _, c := range l.connections {
		_, err := before.of(t.Context(), c, c.server)
		noError(t, err)
	}
	l.await(t, 10*time.Second, "more data", func(ctx context.Context) error {
		now := socketStates{}
		for _, c := range l.connections {
			got, err := now.of(ctx, c, c.server)
			if err != nil {
				return err
			}
			if c.state == "sending" && got.Received < before[c.server][c.name].Received+twoSeconds {
				return fmt.Errorf("%s is %s, and delivers too little", c.name, got.State)
			}
		}
		return nil
	})
}

// shortTimeout replaces the timeouts that conntrack gives to an entry that it doubts.
const shortTimeout = 4 * time.Second

// shortenTimeouts makes a trace in a worker's conntrack end that entry within shortTimeout. Only idle connections
// survive that: the pauses between retransmissions and between window probes are longer.
func (l *peerLab) shortenTimeouts(t *testing.T) {
	const script = `for name in max_retrans unacknowledged close fin_wait last_ack time_wait; do
		echo "$0" >/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_$name
	done`
	eachHost(t, l.workers, func(w *daemons.Host) error {
		return w.Machine.Run(exec.Command("sh", "-ec", script, fmt.Sprint(shortTimeout.Seconds())))
	})
}

// sendAfterIdling outlasts the wakeups and shortTimeout, and then sends a byte in both directions of each connection.
func (l *peerLab) sendAfterIdling(t *testing.T) {
	t.Helper()
	const lastWakeup = 9 * time.Second
	<-time.After(lastWakeup + shortTimeout + time.Second)
	before := socketStates{}
	for _, c := range l.connections {
		for _, end := range []*tcpPeer{c.server, c.client} {
			_, err := before.of(t.Context(), c, end)
			noError(t, err)
		}
	}
	for peer := range before {
		_, err := peer.get(t.Context(), "/poke")
		noError(t, err)
	}
	l.awaitEnds(t, "a byte on each connection", func(c *peerConnection, end *tcpPeer, got socketState) bool {
		return got.State == "open" && got.Received > before[end][c.name].Received
	}, func(*tcpPeer) bool { return true })
}

// awaitEnds waits until the sockets of the selected peers are as wanted.
func (l *peerLab) awaitEnds(t *testing.T, what string, ok func(*peerConnection, *tcpPeer, socketState) bool, selected func(*tcpPeer) bool) {
	t.Helper()
	l.await(t, 20*time.Second, what, func(ctx context.Context) error {
		var wrong []error
		states := socketStates{}
		for _, c := range l.connections {
			for _, end := range []*tcpPeer{c.server, c.client} {
				if !selected(end) {
					continue
				}
				got, err := states.of(ctx, c, end)
				if err != nil {
					return err
				}
				if !ok(c, end, got) {
					wrong = append(wrong, fmt.Errorf("%s: %+v at %s", c.name, got, end.name))
				}
			}
		}
		return errors.Join(wrong...)
	})
}
