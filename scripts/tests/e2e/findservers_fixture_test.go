package e2e

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/util/cert"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/machines"
)

// changingCluster is a cluster whose members change. Its servers are the current ones.
type changingCluster struct {
	*testCluster
	t      *testing.T
	config string // the servers' file
	made   int    // servers so far
}

// patientConfig evicts no pod of a node that is away.
const patientConfig = "node-period: 500ms\nnode-monitor-grace: 15s\neviction-grace: 1h\n"

func newChangingCluster(t *testing.T, config string, servers int) *changingCluster {
	needLab(t)
	lab, err := startLab(machines.IPv4Only)
	noError(t, err)
	t.Cleanup(func() { noError(t, lab.close()) })
	showLogsOnFailure(t, lab)
	c := &changingCluster{testCluster: lab, t: t, config: filepath.Join(lab.dir, "server.yaml")}
	noError(t, os.WriteFile(c.config, []byte(patientConfig+config), 0o600))
	c.start(c.newServer(), "--bootstrap")
	for range servers - 1 {
		c.addServer()
	}
	return c
}

func (c *changingCluster) newServer() *daemons.Host {
	c.made++
	name := fmt.Sprintf("s%d", c.made)
	h, err := c.addHost(name, byte(c.made), "--mode", "server", "--name", name, "--config", c.config)
	noError(c.t, err)
	return h
}

// start returns when a server is ready, and votes.
func (c *changingCluster) start(h *daemons.Host, args ...string) {
	noError(c.t, h.Daemon.Start(args...))
	c.servers = append(c.servers, h)
	c.await(c.t, 20*time.Second, "the tokens of "+h.Name, func(context.Context) error {
		_, err := os.Stat(filepath.Join(h.Data(), "token", "agent"))
		return err
	})
	c.awaitMembers()
}

func (c *changingCluster) addServer() *daemons.Host {
	h := c.newServer()
	c.start(h, "--join", addressOf(c.servers[0]), "--token-file", c.token("server"))
	return h
}

func addressOf(h *daemons.Host) string { return net.JoinHostPort(h.IP, port) }

func (c *changingCluster) addresses() (all []string) {
	for _, s := range c.servers {
		all = append(all, addressOf(s))
	}
	return all
}

// awaitMembers waits until the servers are the healthy voters, at their present addresses.
func (c *changingCluster) awaitMembers() {
	c.t.Helper()
	c.client = c.clientAt(c.t, c.servers[0])
	c.await(c.t, 30*time.Second, "the members", func(ctx context.Context) error {
		status, err := c.status(ctx)
		if err != nil {
			return err
		}
		for _, m := range status.Members {
			if !slices.Contains(c.addresses(), m.Address) {
				return fmt.Errorf("%s is at %s", m.Name, m.Address)
			}
		}
		for _, s := range c.servers {
			if _, err := c.clientAt(c.t, s).CoreV1().RESTClient().Get().AbsPath("/readyz").DoRaw(ctx); err != nil {
				return fmt.Errorf("%s: %w", s.Name, err)
			}
		}
		return daemons.Whole(status, len(c.servers))
	})
}

// at runs sheepctl against one server.
func (c *changingCluster) at(s *daemons.Host, args ...string) (string, error) {
	out, code := c.sheepctl(c.t).try(c.t, "", append([]string{"--server", "https://" + addressOf(s)}, args...)...)
	if code != 0 {
		return out, fmt.Errorf("sheepctl %s at %s: %s", strings.Join(args, " "), s.Name, out)
	}
	return out, nil
}

// eventually repeats a command at a server until it succeeds, and returns its output.
func (c *changingCluster) eventually(s *daemons.Host, args ...string) (out string) {
	c.t.Helper()
	c.await(c.t, 30*time.Second, args[0], func(context.Context) (err error) {
		out, err = c.at(s, args...)
		return err
	})
	return out
}

func (c *changingCluster) lead(s *daemons.Host) { c.eventually(s, "cluster", "transfer", s.Name) }

// removeServer stops the server as soon as it is removed, and returns what the command has printed.
func (c *changingCluster) removeServer(gone *daemons.Host) string {
	c.servers = slices.DeleteFunc(c.servers, func(s *daemons.Host) bool { return s == gone })
	c.lead(c.servers[0])
	out := c.eventually(c.servers[0], "cluster", "remove", gone.Name, "--server-only", "--yes")
	noError(c.t, gone.Daemon.Kill())
	c.awaitMembers()
	return out
}

// readdress gives a server's machine another IP, as a new DHCP lease does, and restarts the server.
func (c *changingCluster) readdress(s *daemons.Host, ip string) {
	t := c.t
	noError(t, s.Daemon.Kill())
	inNetworkOf(t, s.Machine, func(ns int) error {
		links, err := netlink.NewHandleAt(netns.NsHandle(ns))
		if err != nil {
			return err
		}
		defer links.Close()
		eth, err := links.LinkByName("eth0")
		if err != nil {
			return err
		}
		inSubnet := func(ip string) *netlink.Addr {
			return &netlink.Addr{IPNet: &net.IPNet{IP: net.ParseIP(ip), Mask: net.CIDRMask(24, 32)}}
		}
		return errors.Join(links.AddrDel(eth, inSubnet(s.IP)), links.AddrAdd(eth, inSubnet(ip)),
			links.RouteReplace(&netlink.Route{LinkIndex: eth.Attrs().Index, Gw: net.ParseIP("10.99.0.254")}))
	})
	s.IP = ip
	noError(t, s.Daemon.Start("--advertise", ip))
}

// addNode starts an agent: on a machine of its own, or beside a server. program may be "" for this build.
func (c *changingCluster) addNode(name string, beside *daemons.Host) *daemons.Host {
	t := c.t
	args := []string{"--mode", "agent", "--node-name", name, "--heartbeat-interval", "1s", keepImages,
		"--token-file", c.token("agent"), "--join", strings.Join(c.addresses(), ",")}
	var h *daemons.Host
	if beside != nil {
		h = beside.Beside("agent", args...)
	} else {
		var err error
		h, err = c.addHost(name, byte(20+len(c.workers)), args...)
		noError(t, err)
	}
	c.workers = append(c.workers, h)
	noError(t, importImage(h, c.archive("tools")))
	noError(t, bootWorker(h))
	c.await(t, 30*time.Second, "the Node "+name, func(ctx context.Context) error {
		_, err := c.client.CoreV1().Nodes().Get(ctx, name, metav1.GetOptions{})
		return err
	})
	return h
}

func (c *changingCluster) archive(program string) string {
	return filepath.Join(workDir, program+".tar")
}

// startPod creates a pod that logs "ready" on a node.
func (c *changingCluster) startPod(name, node string) {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.PodSpec{
		NodeName: node, Containers: []corev1.Container{{Name: "tools", Image: toolsRef, Args: []string{"sleep"}}},
	}}
	c.await(c.t, 20*time.Second, "the pod "+name, func(ctx context.Context) error {
		_, err := c.client.CoreV1().Pods("default").Create(ctx, pod, metav1.CreateOptions{})
		return err
	})
}

// awaitPod returns the ID of the pod's running container.
func (c *changingCluster) awaitPod(name string) (container string) {
	c.t.Helper()
	c.await(c.t, 30*time.Second, "the start of "+name, func(ctx context.Context) error {
		pod, err := c.client.CoreV1().Pods("default").Get(ctx, name, metav1.GetOptions{})
		if err != nil {
			return err
		}
		if !wire.PodReady(pod) {
			return fmt.Errorf("it is not ready: %+v", pod.Status)
		}
		status := pod.Status.ContainerStatuses[0]
		container = fmt.Sprint(status.ContainerID, " after restarts: ", status.RestartCount)
		return nil
	})
	return container
}

// webhookImage is built once.
var webhookImage = sync.OnceValues(func() (string, error) {
	program := filepath.Join(binDir, "hook")
	build := exec.Command("go", "build", "-o", program, "./testdata/webhook")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("%w: %s", err, out)
	}
	return pack(program, "e2e/hook:1")
})

const webhookPod = `apiVersion: v1
kind: Pod
metadata: {name: hook, labels: {app: hook}}
spec:
  nodeName: %s
  containers:
  - name: hook
    image: e2e/hook:1
    env: [{name: CERT, value: %q}, {name: KEY, value: %q}]
---
apiVersion: v1
kind: Service
metadata: {name: hook}
spec: {selector: {app: hook}, ports: [{port: 443, targetPort: 8443}]}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: hook}
webhooks:
- name: hook.example.com
  sideEffects: None
  admissionReviewVersions: [v1]
  clientConfig: {service: {namespace: default, name: hook}, caBundle: %s}
  rules: [{operations: [CREATE], apiGroups: [""], apiVersions: [v1], resources: [podtemplates]}]
`

// installWebhook runs the only pod of a webhook on a node.
func (c *changingCluster) installWebhook(on *daemons.Host, node string) {
	t := c.t
	archive, err := webhookImage()
	noError(t, err)
	noError(t, importImage(on, archive))
	chain, key, err := cert.GenerateSelfSignedCertKey("hook.default.svc", nil, nil)
	noError(t, err)
	c.sheepctl(t).apply(t, fmt.Sprintf(webhookPod, node, chain, key, base64.StdEncoding.EncodeToString(chain)))
	c.await(t, 30*time.Second, "the webhook", func(ctx context.Context) error { return webhookDecides(ctx, c.client) })
}

// webhookDecides makes a write that the webhook denies, and one that it admits.
func webhookDecides(ctx context.Context, client kubernetes.Interface) error {
	create := func(name string) error {
		template := &corev1.PodTemplate{ObjectMeta: metav1.ObjectMeta{Name: name}}
		template.Template.Spec.Containers = []corev1.Container{{Name: "tools", Image: toolsRef}}
		_, err := client.CoreV1().PodTemplates("default").Create(ctx, template, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
		return err
	}
	if err := create("forbidden"); err == nil || !strings.Contains(err.Error(), "denied the request") {
		return fmt.Errorf("the webhook has not denied a write: %v", err)
	}
	return create("allowed")
}

func hasLog(ctx context.Context, client kubernetes.Interface, pod string) error {
	text, err := client.CoreV1().Pods("default").GetLogs(pod, &corev1.PodLogOptions{}).DoRaw(ctx)
	if err != nil || !strings.Contains(string(text), "ready") {
		return fmt.Errorf("the log of %s is %q: %v", pod, text, err)
	}
	return nil
}

// awaitFinding waits until doctor prints a line with all these parts, and returns its whole output.
func (c *changingCluster) awaitFinding(parts ...string) (out string) {
	c.t.Helper()
	c.await(c.t, 30*time.Second, "doctor's finding", func(context.Context) error {
		out, _ = c.at(c.servers[0], "doctor") // it fails for the finding
		for line := range strings.Lines(out) {
			if !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(line, part) }) {
				return nil
			}
		}
		return fmt.Errorf("no line has %q:\n%s", parts, out)
	})
	return out
}
