package e2e

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/internal/cloud"
	"github.com/shepherd-project/shepherd/scripts/machines"
)

const (
	port      = "9876"
	localPass = "https://127.0.0.1:9875" // an agent's pass-through

	// keepImages is for agents. Their disk is the host's, which others may have filled.
	keepImages = "--image-gc-high-threshold=100"

	monitorGrace  = 4 * time.Second
	evictionGrace = time.Second
)

// usualConfig is a servers' configuration file: addresses of the lab's network that no
// machine has.
const usualConfig = "load-balancer-range: [10.99.0.200-10.99.0.220]\n"

// quickConfig is for tests that wait for the loss of a node. With steadyConfig, an agent that a busy
// machine restarts slowly keeps its pods.
var quickConfig, steadyConfig = configWithGrace(monitorGrace), configWithGrace(15 * time.Second)

func configWithGrace(monitor time.Duration) string {
	return fmt.Sprintf(usualConfig+"external-ips: true\nnode-period: 500ms\nautoscaler-period: 500ms\nnode-monitor-grace: %v\neviction-grace: %v\n",
		monitor, evictionGrace)
}

// testCluster is three servers, some workers, and a desk for the administrator.
type testCluster struct {
	name    string // of its cgroups
	dir     string
	lab     *machines.Lab
	desk    *machines.Machine
	servers []*daemons.Host
	workers []*daemons.Host
	client  kubernetes.Interface
	cloud   *cloud.Cloud // nil without the CSI driver
}

var (
	sharedOnce sync.Once
	shared     *testCluster
	sharedErr  error
)

// sharedCluster is for tests that leave it as it was: all machines up.
func sharedCluster(t testing.TB) *testCluster {
	t.Helper()
	needLab(t)
	sharedOnce.Do(func() { shared, sharedErr = startCluster(machines.IPv4Only, 2, steadyConfig) })
	if sharedErr != nil {
		t.Fatal(sharedErr)
	}
	showLogsOnFailure(t, shared)
	shared.await(t, time.Minute, "the end of the last test's faults", shared.nodesInService)
	return shared
}

// ownCluster is for a test that breaks machines for good.
func ownCluster(t *testing.T, workers int) *testCluster {
	t.Helper()
	return newCluster(t, workers, steadyConfig)
}

func newCluster(t testing.TB, workers int, config string) *testCluster {
	t.Helper()
	return newClusterOn(t, machines.IPv4Only, workers, config)
}

func newClusterOn(t testing.TB, families machines.Families, workers int, config string) *testCluster {
	t.Helper()
	needLab(t)
	c, err := startCluster(families, workers, config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := c.close(); err != nil {
			t.Error(err)
		}
	})
	showLogsOnFailure(t, c)
	return c
}

func showLogsOnFailure(t testing.TB, c *testCluster) {
	t.Cleanup(func() {
		if !t.Failed() {
			return
		}
		for _, h := range c.hosts() {
			t.Logf("%s's log ends with\n%s", h.Name, h.Daemon.Tail(20))
		}
	})
}

func (c *testCluster) hosts() []*daemons.Host { return slices.Concat(c.servers, c.workers) }

// startLab makes a cluster that has only its desk.
func startLab(families machines.Families) (_ *testCluster, err error) {
	c := &testCluster{name: fmt.Sprintf("%s%d-%06x", prefix, os.Getpid(), rand.Uint32N(1<<24))}
	c.dir = filepath.Join(workDir, c.name)
	if c.lab, err = machines.NewWith(families); err != nil {
		return nil, err
	}
	clustersMu.Lock()
	if cleaning {
		clustersMu.Unlock()
		return nil, errors.Join(errors.New("the tests are ending"), c.lab.Close())
	}
	clusters = append(clusters, c) // closed by cleanUp if by nobody else
	clustersMu.Unlock()
	if err := os.Mkdir(c.dir, 0o700); err != nil {
		return nil, err
	}
	c.desk, err = c.lab.Add("desk", 100)
	return c, err
}

func startCluster(families machines.Families, workers int, serverConfig string) (*testCluster, error) {
	c, err := startLab(families)
	if err != nil {
		return nil, err
	}
	if err := c.startServers(serverConfig); err != nil {
		return nil, fmt.Errorf("start servers: %w", err)
	}
	for i := range workers {
		if err := c.addWorker(i + 1); err != nil {
			return nil, fmt.Errorf("start worker %d: %w", i+1, err)
		}
	}
	return c, c.until(30*time.Second, "ready nodes", func(ctx context.Context) error { return c.nodesReady(ctx, workers) })
}

func (c *testCluster) startServers(serverConfig string) error {
	config := filepath.Join(c.dir, "server.yaml")
	if err := os.WriteFile(config, []byte(serverConfig), 0o600); err != nil {
		return err
	}
	for i := range 3 {
		name := fmt.Sprintf("s%d", i+1)
		args := []string{"--mode", "server", "--name", name, "--config", config}
		if i == 0 {
			args = append(args, "--bootstrap")
		} else {
			args = append(args, "--join", c.servers[0].IP+":"+port, "--token-file", c.token("server"))
		}
		h, err := c.addHost(name, byte(i+1), args...)
		if err != nil {
			return err
		}
		c.servers = append(c.servers, h)
		if err := h.Daemon.Start(); err != nil {
			return err
		}
		if i > 0 {
			continue
		}
		if err := c.until(20*time.Second, "the first server's tokens", func(context.Context) error {
			_, err := os.Stat(c.token("agent"))
			return err
		}); err != nil {
			return err
		}
	}
	config2, err := clientcmd.BuildConfigFromFlags("", c.kubeconfig())
	if err != nil {
		return err
	}
	config2.QPS, config2.Timeout = -1, 20*time.Second
	config2.TLSClientConfig.ServerName = "localhost"
	config2.Dial = c.dialAny
	if c.client, err = kubernetes.NewForConfig(rest.CopyConfig(config2)); err != nil {
		return err
	}
	if err := c.serversHealthy(); err != nil {
		return err
	}
	return c.until(10*time.Second, "a kubeconfig that names all servers", func(context.Context) error {
		text, err := os.ReadFile(c.kubeconfig())
		for _, s := range c.servers {
			if url := "server: https://" + net.JoinHostPort(s.IP, port); err == nil && !strings.Contains(string(text), url) {
				err = fmt.Errorf("it lacks %s", url)
			}
		}
		return err
	})
}

// addWorker starts the agent of the n-th worker, with the image there.
func (c *testCluster) addWorker(n int) error {
	var servers []string
	for _, s := range c.servers {
		servers = append(servers, s.IP+":"+port)
	}
	name := fmt.Sprintf("w%d", n)
	h, err := c.addHost(name, byte(10+n), "--mode", "agent", "--node-name", name, "--heartbeat-interval", "1s", "--external-ips", keepImages,
		"--join", strings.Join(servers, ","), "--token-file", c.token("agent"))
	if err != nil {
		return err
	}
	c.workers = append(c.workers, h)
	for _, image := range images {
		if err := importImage(h, image); err != nil {
			return err
		}
	}
	return bootWorker(h)
}

// bootWorker starts an agent with a /var/lib of its own, for the kubelet directory.
func bootWorker(h *daemons.Host) error {
	if err := h.Run(exec.Command("sh", "-ec", `mkdir -p "$0"; mount --bind --make-private --make-shared "$0" /var/lib`, filepath.Join(h.Dir, "lib"))); err != nil {
		return fmt.Errorf("mount /var/lib on %s: %w", h.Name, err)
	}
	return h.Daemon.Start()
}

func importImage(h *daemons.Host, archive string) error {
	load := exec.Command(filepath.Join(binDir, "sheepctl"), "image", "import", "--data-dir", h.Data(), archive)
	if out, err := load.CombinedOutput(); err != nil {
		return fmt.Errorf("import the image: %w\n%s", err, out)
	}
	return nil
}

// importProgram gives all workers an image with that program alone.
func (c *testCluster) importProgram(t testing.TB, program, ref string) {
	t.Helper()
	archive, err := pack(program, ref)
	if err != nil {
		t.Fatal(err)
	}
	for _, w := range c.workers {
		if err := importImage(w, archive); err != nil {
			t.Fatal(err)
		}
	}
}

func (c *testCluster) token(role string) string {
	return filepath.Join(c.servers[0].Data(), "token", role)
}

func (c *testCluster) kubeconfig() string {
	return filepath.Join(c.servers[0].Data(), "admin.kubeconfig")
}

func (c *testCluster) addHost(name string, number byte, args ...string) (*daemons.Host, error) {
	return daemons.NewHost(c.lab, filepath.Join(binDir, "shepherd"), c.dir, name, number, args...)
}

// close ends and removes everything of the cluster.
func (c *testCluster) close() error {
	clustersMu.Lock()
	clusters = slices.DeleteFunc(clusters, func(o *testCluster) bool { return o == c })
	clustersMu.Unlock()
	errs := []error{c.lab.Close()}
	for _, h := range c.hosts() {
		errs = append(errs, h.Daemon.Kill())
		<-h.Gone()
	}
	if c.cloud != nil {
		errs = append(errs, c.cloud.Close())
	}
	for _, dir := range cgroupDirs(c.name) {
		errs = append(errs, removeCgroupTree(dir))
	}
	return errors.Join(append(errs, os.RemoveAll(c.dir))...)
}
