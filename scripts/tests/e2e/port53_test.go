package e2e

import (
	"context"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// podWith is webPod with more fields in its spec.
func podWith(fields, name, node, more string) string {
	return strings.Replace(webPod(name, node, name, more), "spec:\n", "spec:\n  "+fields+"\n", 1)
}

// overTCP makes a pod's resolver use only TCP.
const overTCP = "dnsConfig: {options: [{name: use-vc}]}"

// dnsClients are pods on a node that use cluster DNS in each way.
func dnsClients(node string) string {
	return webPod("udp-"+node, node, "client", "") + podWith(overTCP, "tcp-"+node, node, "") +
		podWith("hostNetwork: true\n  dnsPolicy: ClusterFirstWithHostNet", "host-"+node, node, "")
}

// resolves has the pod look up a name, and requires that address.
func (a caller) resolves(ctx context.Context, name, want string) error {
	got, err := a.from.Get(ctx, "http://"+a.pod+"/lookup/host/"+name)
	if err != nil || got != want {
		return fmt.Errorf("the pod at %s resolves %s to %q, want %s: %v", a.pod, name, got, want, err)
	}
	return nil
}

func (a caller) resolvesAPI(ctx context.Context) error {
	return a.resolves(ctx, "kubernetes.default", "10.43.0.1")
}

const port53Objects = `apiVersion: v1
kind: Pod
metadata: {name: wildcard}
spec:
  nodeName: w1
  hostNetwork: true
  securityContext: {runAsUser: 0} # only root may bind a low port of the host
  terminationGracePeriodSeconds: 1
  containers: [{name: web, image: ` + webRef + `, args: [-addr, ":53"], readinessProbe: {httpGet: {port: 53}, periodSeconds: 1}}]
---
apiVersion: v1
kind: Service
metadata: {name: balanced}
spec:
  type: LoadBalancer
  selector: {role: ported}
  ports: [{name: tcp, port: 53, targetPort: 8080}, {name: udp, port: 53, targetPort: 8080, protocol: UDP}]
---
`

// TestPort53OfANode gives port 53 to a pod on the host's network, to a host port and to a VIP.
func TestPort53OfANode(t *testing.T) {
	c := sharedCluster(t)
	const hostPorts = ", ports: [{containerPort: 8080, hostPort: 53}, {containerPort: 8080, hostPort: 53, protocol: UDP}]"
	p := space(t, c, "port53", port53Objects+webPod("ported", "w2", "ported", hostPorts)+dnsClients("w1")+dnsClients("w2"))
	p.run(t, "wait", "service/balanced", "--for=jsonpath={.status.loadBalancer.ingress[0].ip}", "--timeout=300s")
	vip := c.service(t, p.namespace, "balanced").Status.LoadBalancer.Ingress[0].IP
	client := c.caller(t, p.namespace, "udp-w1")
	wildcard := client.sticks(t, c.workers[0].IP+":53")
	for _, how := range []string{tcp, udp} {
		client.reaches(t, how, c.workers[0].IP+":53", wildcard)
		client.reaches(t, how, c.workers[1].IP+":53", "ported")
		client.reaches(t, how, vip+":53", "ported")
	}
	p.apply(t, policy("deny", "podSelector: {}, policyTypes: [Egress]"))
	client.reaches(t, tcp, c.workers[1].IP+":53")
	for _, name := range []string{"udp-w1", "tcp-w1", "host-w1", "udp-w2", "tcp-w2", "host-w2"} {
		noError(t, c.caller(t, p.namespace, name).resolvesAPI(t.Context()))
	}
}

// TestDNSBesideDnsmasq has pods of the last release resolve names through an upgrade and a rollback. In
// between, dnsmasq has all addresses of their node, and a wrong address for every name.
//
//gate:release operations: it builds that release
func TestDNSBesideDnsmasq(t *testing.T) {
	earlier := filepath.Join(lastReleaseDir(t), "shepherd")
	testenv.Program(t, "nft")
	dnsmasq := testenv.Fetched(t, "dnsmasq")
	c := ownCluster(t, 1)
	w := c.workers[0]
	current := w.Daemon.Path
	restart := func(program string) {
		t.Helper()
		noError(t, w.Daemon.Kill())
		w.Daemon.Path = program
		noError(t, w.Daemon.Start())
	}
	restart(earlier)
	p := space(t, c, "beside", dnsClients("w1"))
	clients := func() (list []caller) {
		for _, name := range []string{"udp-w1", "tcp-w1", "host-w1"} {
			list = append(list, c.caller(t, p.namespace, name))
		}
		return list
	}
	allResolve := func() {
		t.Helper()
		for _, client := range clients() {
			noError(t, client.resolvesAPI(t.Context()))
		}
	}
	stop := keepResolving(t, clients()[0])

	restart(current)
	other := startDnsmasq(t, c, w, dnsmasq)
	allResolve()
	noError(t, w.Daemon.Kill())
	onWorker(t, w, "nft flush ruleset")
	allResolve()
	noError(t, w.Daemon.Start())
	c.await(t, 20*time.Second, "doctor's check of DNS", func(context.Context) error {
		out, code := p.try(t, "", "doctor", "-o", "json")
		return hasFindings(out, code, "ok dns node/w1")
	})

	noError(t, other.Kill())
	restart(earlier)
	c.await(t, 20*time.Second, "DNS after the rollback", clients()[1].resolvesAPI)
	allResolve()
	stop()

	// As after a boot, dnsmasq is there before the agent.
	p.run(t, "delete", "pod", "--all")
	noError(t, w.Daemon.Kill())
	noError(t, w.Run(exec.Command(earlier, append([]string{"cleanup"}, w.Daemon.Args[:8]...)...)))
	if left := traces(t, c, w); len(left) > 0 {
		t.Errorf("the earlier release's cleanup left %q", left)
	}
	startDnsmasq(t, c, w, dnsmasq)
	restart(current)
	p.apply(t, dnsClients("w1"))
	p.run(t, "wait", "--for=condition=Ready", "pod", "--all", "--timeout=300s")
	allResolve()
}

// keepResolving has a pod resolve one name after the other until stop is called. No lookup may fail.
func keepResolving(t *testing.T, client caller) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var lookups sync.WaitGroup
	lookups.Go(func() {
		tick := time.NewTicker(20 * time.Millisecond)
		defer tick.Stop()
		for range tick.C {
			began := time.Now()
			err := client.resolvesAPI(ctx)
			if ctx.Err() != nil {
				return
			}
			if err != nil {
				t.Error(err)
			}
			if took := time.Since(began); took > time.Second {
				t.Logf("a lookup at %s took %v", began.Format(time.TimeOnly), took)
			}
		}
	})
	stop = func() {
		cancel()
		lookups.Wait()
	}
	t.Cleanup(stop)
	return stop
}

// startDnsmasq returns when it serves the desk over UDP and TCP.
func startDnsmasq(t *testing.T, c *testCluster, w *daemons.Host, dir string) *daemons.Daemon {
	t.Helper()
	const wrong = "192.0.2.66"
	d := &daemons.Daemon{Path: filepath.Join(dir, "dnsmasq"), Machine: w.Machine, Log: filepath.Join(w.Dir, "dnsmasq.log"),
		Args:   []string{"--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--no-hosts", "--address=/#/" + wrong},
		Change: func(cmd *exec.Cmd) { cmd.Env = []string{"LD_LIBRARY_PATH=" + filepath.Join(dir, "lib")} },
	}
	noError(t, d.Start())
	t.Cleanup(func() { noError(t, d.Kill()) })
	for _, protocol := range []string{"udp", "tcp"} {
		r := &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return c.desk.Dial(ctx, protocol, w.IP+":53")
		}}
		c.await(t, 5*time.Second, "dnsmasq over "+protocol, func(ctx context.Context) error {
			if got, err := r.LookupIP(ctx, "ip4", "any.test."); err != nil || got[0].String() != wrong {
				return fmt.Errorf("%v, %v; its log is %s", got, err, d.Output())
			}
			return nil
		})
	}
	return d
}

// TestDoctorQueriesAsPodsDo drops the DNS queries of pods. Those of the node itself take another path, and pass.
func TestDoctorQueriesAsPodsDo(t *testing.T) {
	c := ownCluster(t, 1)
	p := c.sheepctl(t)
	p.runTools(t)
	want := func(finding string) {
		t.Helper()
		c.await(t, 20*time.Second, "doctor's findings", func(context.Context) error {
			out, code := p.try(t, "", "doctor", "-o", "json")
			return hasFindings(out, code, finding)
		})
	}
	dropOnly(t, c.workers[0], addressedTo("10.43.0.10"))
	want("failed dns node/w1: for the node's pods")
	dropOnly(t, c.workers[0])
	want("ok dns node/w1")
}
