//go:build soak

package e2e

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

var hogTime = flag.Duration("hogs.time", time.Minute, "how long TestServerBesideGreedyPods writes beside its pods")

const hogPod = `---
apiVersion: v1
kind: Pod
metadata: {name: %s}
spec:
  terminationGracePeriodSeconds: 1
  volumes: [{name: disk, hostPath: {path: %q}}]
  containers:
  - {name: hog, image: ` + toolsRef + `, args: [%s], securityContext: {runAsUser: 0}, volumeMounts: [{name: disk, mountPath: /disk}]}
`

// clusterOnSmallDisk starts three servers that share one ext4 file system, and returns its directory.
func clusterOnSmallDisk(t *testing.T) (*testCluster, string) {
	needLab(t)
	testenv.Program(t, "mkfs.ext4")
	outer, disk := workDir, filepath.Join(workDir, "d")
	if out, err := exec.Command("sh", "-ec", `truncate -s 768M "$0.img"; mkfs.ext4 -qm0 "$0.img"; mkdir "$0"; mount -o loop "$0.img" "$0"`, disk).CombinedOutput(); err != nil {
		t.Fatalf("make a disk: %v: %s", err, out)
	}
	// Removing the mount point also detaches the copies in mount namespaces that began meanwhile.
	t.Cleanup(func() { noError(t, errors.Join(unix.Unmount(disk, unix.MNT_DETACH), os.Remove(disk))) })
	workDir = disk
	defer func() { workDir = outer }()
	return newCluster(t, 0, usualConfig), disk
}

// agentBeside prepares an agent on a server's machine. Its cgroup is at the top, as by default.
func (c *testCluster) agentBeside(t *testing.T, s *daemons.Host) *daemons.Daemon {
	dir, cgroup := filepath.Join(workDir, "agent"), c.name+"-pods"
	agent := &daemons.Daemon{Path: s.Daemon.Path, Machine: s.Machine, Log: dir + ".log", Args: []string{"--mode", "agent", "--node-name", "both",
		"--data-dir", s.Data(), "--run-dir", dir, "--cgroup-root", cgroup, "--pod-log-dir", "", "--kubelet-dir", "",
		"--join", c.servers[0].IP + ":" + port, "--token-file", c.token("agent")}}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the agent's log ends with\n%s", agent.Tail(30))
		}
		errs := []error{agent.Kill(), s.PowerOff()}
		for _, dir := range cgroupDirs(cgroup + "*") {
			errs = append(errs, removeCgroupTree(dir))
		}
		noError(t, errors.Join(errs...))
	})
	noError(t, importImage(s, filepath.Join(workDir, "tools.tar")))
	return agent
}

// Pods on the leader's machine burn CPU, run out of memory, and fill the disk of all three servers.
func TestServerBesideGreedyPods(t *testing.T) {
	c, disk := clusterOnSmallDisk(t)
	p, leader, nodes := c.sheepctl(t), c.leader(t), c.client.CoreV1().Nodes()
	agent := c.agentBeside(t, leader)
	awaitNode := func(what string, check func(*corev1.Node) bool) (node *corev1.Node) {
		t.Helper()
		c.await(t, 20*time.Second, what, func(ctx context.Context) (err error) {
			if node, err = nodes.Get(ctx, "both", metav1.GetOptions{}); err == nil && !check(node) {
				err = fmt.Errorf("%v, %+v", node.Status.Allocatable, node.Status.Conditions)
			}
			return err
		})
		return node
	}

	events, err := nodes.Watch(t.Context(), metav1.ListOptions{})
	noError(t, err)
	noError(t, agent.Start("--dns", "/missing"))
	for event := range events.ResultChan() {
		node, ok := event.Object.(*corev1.Node)
		if !ok || nodeReady(node) {
			t.Fatalf("without shepherd-dns: %+v", event.Object)
		}
		if slices.ContainsFunc(node.Status.Conditions, func(c corev1.NodeCondition) bool { return c.Type == "ClusterDNSUnavailable" }) {
			break
		}
	}
	events.Stop()

	noError(t, errors.Join(agent.Kill(), agent.Start()))
	size := awaitNode("a Ready node", nodeReady).Status
	t.Logf("of %s cores and %s, pods get %s and %s", size.Capacity.Cpu(), size.Capacity.Memory(), size.Allocatable.Cpu(), size.Allocatable.Memory())
	if size.Allocatable.Cpu().Cmp(*size.Capacity.Cpu()) >= 0 || size.Capacity.Memory().Value()-size.Allocatable.Memory().Value() < 512<<20 {
		t.Error("too little is reserved by default")
	}

	// A larger reservation keeps the test small. A running pod outlasts it.
	p.apply(t, fmt.Sprintf(hogPod, "quiet", disk, "sleep"))
	p.run(t, "wait", "pod/quiet", "--for=condition=Ready", "--timeout=3m")
	const podMemory = 512 << 20
	noError(t, errors.Join(agent.Kill(), agent.Start("--system-reserved", fmt.Sprint("memory=", size.Capacity.Memory().Value()-podMemory))))
	awaitNode("less memory", func(n *corev1.Node) bool { return n.Status.Allocatable.Memory().Value() <= podMemory })

	before, err := c.status(t.Context())
	noError(t, err)
	t.Log("without load:", c.writeFor(t, 2*time.Second))
	hog := func(resource string) {
		p.apply(t, fmt.Sprintf(hogPod, resource, disk, "hog, "+resource+", /disk/filler"))
		p.run(t, "wait", "pod/"+resource, "--for=jsonpath={.status.containerStatuses[0].containerID}", "--timeout=3m")
	}
	hog("memory")
	hog("cpu")
	// Once the disk is full, failed restarts replace this reason in the pod's status.
	c.await(t, 12*time.Second, "the end of the pod that fills the memory", func(context.Context) error {
		if out := p.run(t, "get", "pod", "memory", "-o", "jsonpath={.status}"); !strings.Contains(out, "OOMKilled") && !strings.Contains(out, "Evicted") {
			return errors.New(out)
		}
		return nil
	})
	hog("disk")
	c.await(t, 30*time.Second, "a full disk", func(context.Context) error {
		var st unix.Statfs_t
		if err := unix.Statfs(disk, &st); err != nil || int64(st.Bavail)*st.Bsize > 2<<20 {
			return fmt.Errorf("%d blocks are free: %v", st.Bavail, err)
		}
		return nil
	})
	t.Log("beside the pods:", c.writeFor(t, *hogTime))

	after, err := c.status(t.Context())
	noError(t, errors.Join(err, c.serversHealthy()))
	if after.Leader != leader.Name || after.Term != before.Term {
		t.Errorf("%s led in term %d, and now %s leads in term %d", leader.Name, before.Term, after.Leader, after.Term)
	}
	if out := p.run(t, "get", "pod", "quiet", "cpu", "-o", "jsonpath={range .items[*]}{.status.phase} {..restartCount} {end}"); strings.TrimSpace(out) != "Running 0 Running 0" {
		t.Errorf("the other pods: %s", out)
	}
	p.run(t, "delete", "pod", "memory", "cpu", "disk", "--wait=false")
	noError(t, os.Remove(filepath.Join(disk, "filler")))
}

// writeFor creates 10 ConfigMaps a second, of 16 MiB in all, and describes their latency. None may fail.
func (c *testCluster) writeFor(t *testing.T, d time.Duration) string {
	t.Helper()
	const interval = 100 * time.Millisecond
	count := max(int(d/interval), 1)
	data := map[string]string{"x": strings.Repeat("x", min(16<<20/count, 128<<10))}
	var took []time.Duration
	for tick := time.Tick(interval); len(took) < count; <-tick {
		began := time.Now()
		_, err := c.client.CoreV1().ConfigMaps("default").Create(t.Context(), &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{GenerateName: "c"}, Data: data}, metav1.CreateOptions{})
		noError(t, err)
		took = append(took, time.Since(began))
	}
	slices.Sort(took)
	return fmt.Sprintf("%d writes, median %v, slowest %v", count, took[count/2].Round(time.Millisecond), took[count-1].Round(time.Millisecond))
}
