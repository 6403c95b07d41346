package e2e

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/s3server"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

const dashboardSource = "../../../cluster/health/dashboard/web"

// browserScript prepares a script that drives Chromium, or skips the test.
func browserScript(t testing.TB, name string) *exec.Cmd {
	t.Helper()
	testenv.Program(t, "node")
	chromium := testenv.Program(t, "chromium")
	_, err := os.Stat(filepath.Join(dashboardSource, "node_modules"))
	if err != nil {
		t.Skipf("run `scripts/setup dashboard`: %v", err)
	}
	cmd := exec.Command("node", "--test-reporter=spec", filepath.Join("test", name))
	if cmd.Dir, err = filepath.Abs(dashboardSource); err != nil {
		t.Fatal(err)
	}
	cmd.Env = []string{"PATH=" + binDir + ":" + os.Getenv("PATH"), "HOME=" + t.TempDir(), "CHROMIUM=" + chromium, "SCREENSHOTS=" + os.Getenv("SCREENSHOTS")}
	return cmd
}

func (c *testCluster) runAtDesk(t testing.TB, cmd *exec.Cmd, env ...string) {
	t.Helper()
	out := t.Output()
	cmd.Stdout, cmd.Stderr = out, out
	cmd.Env = append(append(cmd.Env, env...), "KUBECONFIG="+c.kubeconfig())
	if err := c.desk.Run(cmd); err != nil {
		t.Error(err)
	}
}

//gate:release outages
func TestDashboard(t *testing.T) { visitDashboard(t, "dashboard.js", 3) }

// TestDashboardOutages breaks workloads in every way, and asks the page and doctor for the causes.
//
//gate:release outages
func TestDashboardOutages(t *testing.T) { visitDashboard(t, "outages.js", 2) }

// TestDashboardIncidents follows the commands of the Backups page, and reads the history of several accidents.
// With SCREENSHOTS it takes the manual's pictures.
//
//gate:release outages: it waits for four accidents to end
func TestDashboardIncidents(t *testing.T) {
	testenv.Long(t)
	testenv.Program(t, "restic")
	visitDashboard(t, "incidents.js", 3)
}

// TestDashboardOperator works in the page beside another user, signs in at a server, and then loses machines.
// Its backups go to a real S3 server.
//
//gate:release outages
func TestDashboardOperator(t *testing.T) {
	testenv.Long(t)
	testenv.Program(t, "restic")
	store := s3server.Start(t, t.TempDir())
	visitDashboard(t, "operator.js", 2, bucketAtDesk(t, store))
}

// TestDashboardSessions signs in with OIDC tokens that expire, looks for deleted data, and lets a leader and a bucket hang.
//
//gate:release outages
func TestDashboardSessions(t *testing.T) {
	testenv.Long(t)
	testenv.Program(t, "restic")
	store := s3server.Start(t, t.TempDir())
	visitDashboard(t, "sessions.js", 1, bucketAtDesk(t, store), func(c *testCluster) []string {
		key, flags := serveSigningKeys(t, c.desk, new(atomic.Bool))
		c.restartWith(t, c.servers, func(*daemons.Host) []string { return append(flags, "--oidc-username-prefix=sso:") })
		text := pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)})
		return []string{"OIDC_ISSUER=" + flags[1], "OIDC_KEY=" + string(text)}
	})
}

// bucketAtDesk lets the lab reach an S3 server. After a POST to /hang, no request gets a response.
func bucketAtDesk(t *testing.T, store *s3server.Server) func(*testCluster) []string {
	return func(c *testCluster) []string {
		listener, err := c.desk.Listen("tcp", net.JoinHostPort(c.desk.IP, "0"))
		if err != nil {
			t.Fatal(err)
		}
		var hangs atomic.Bool
		bucket := httputil.NewSingleHostReverseProxy(store.Client.EndpointURL())
		mux := http.NewServeMux()
		mux.HandleFunc("POST /hang", func(http.ResponseWriter, *http.Request) { hangs.Store(true) })
		mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
			if hangs.Load() {
				<-t.Context().Done()
				return
			}
			bucket.ServeHTTP(w, r)
		})
		front := &httptest.Server{Listener: listener, Config: &http.Server{Handler: mux}}
		front.Start()
		t.Cleanup(front.Close)
		return []string{"S3_ENDPOINT=" + front.URL, "S3_BUCKET=" + s3server.Bucket, "S3_CREDENTIALS=" + store.CredentialsFile}
	}
}

// useDeskAsDNS restarts the agents with an upstream DNS server that responds.
func (c *testCluster) useDeskAsDNS(t testing.TB) {
	serveRootZone(t, c.desk)
	for _, w := range c.workers {
		if err := w.Daemon.Kill(); err != nil {
			t.Fatal(err)
		}
		if err := w.Daemon.Start("--dns-servers", c.desk.IP); err != nil {
			t.Fatal(err)
		}
	}
}

// visitDashboard gives the browser tests a cluster, and a way to kill, hang, unplug and start its machines.
// They run "sheepctl ui --no-browser --port 0" themselves. Each fixture returns variables for their environment.
func visitDashboard(t *testing.T, name string, workers int, fixtures ...func(*testCluster) []string) {
	script := browserScript(t, name)
	c := newCluster(t, workers, usualConfig)
	c.useDeskAsDNS(t)
	for _, fixture := range fixtures {
		script.Env = append(script.Env, fixture(c)...)
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "<html>another site") })
	mux.HandleFunc("POST /restore", func(http.ResponseWriter, *http.Request) { c.restore(t) })
	mux.HandleFunc("POST /{fault}/{name}", func(_ http.ResponseWriter, r *http.Request) {
		hosts := c.hosts()
		s := hosts[slices.IndexFunc(hosts, func(h *daemons.Host) bool { return h.Name == r.PathValue("name") })]
		faults := map[string]func() error{
			"kill": s.Daemon.Kill, "unplug": s.Unplug, "plug": s.Plug,
			"hang":   func() error { return s.Daemon.Signal(syscall.SIGSTOP) },
			"resume": func() error { return s.Daemon.Signal(syscall.SIGCONT) },
		}
		if err := faults[r.PathValue("fault")](); err != nil {
			t.Error(err)
		}
	})
	var listener net.Listener
	inNetworkOf(t, c.desk, func(int) (err error) { listener, err = net.Listen("tcp", "127.0.0.1:0"); return err })
	control := &http.Server{Handler: mux}
	defer control.Close()
	go func() { _ = control.Serve(listener) }() // the script reports a missing response
	c.runAtDesk(t, script, "CONTROL=http://"+listener.Addr().String(), "SERVER=https://"+c.servers[2].IP+":"+port)
}

// TestDashboardFailures scripts the responses that a cluster gives only for a moment.
//
//gate:slow
func TestDashboardFailures(t *testing.T) {
	if out, err := browserScript(t, "failures.js").CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

// TestDashboardEditing tests the editor's merge and its text of a Secret, without a browser.
//
//gate:slow
func TestDashboardEditing(t *testing.T) {
	if out, err := browserScript(t, "editing.js").CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

// BenchmarkDashboard measures the page with 10,000 pods, of which up to 50 change each second.
// The servers are real; the 100 nodes have no agents. Run it with -benchtime=1x.
func BenchmarkDashboard(b *testing.B) {
	const nodes, pods = 100, 10000
	script := browserScript(b, "scale.js")
	c := newCluster(b, 0, "node-monitor-grace: 1h\n")
	ctx, api := b.Context(), c.client.CoreV1()
	name := func(i int) metav1.ObjectMeta { return metav1.ObjectMeta{Name: fmt.Sprintf("n%05d", i)} }
	report := func(i, restarts int) error {
		status := fmt.Appendf(nil, `{"status":{"phase":"Running","containerStatuses":[{"name":"web","ready":true,"restartCount":%d,"state":{"running":{}}}]}}`, restarts)
		_, err := api.Pods("default").Patch(ctx, name(i).Name, types.MergePatchType, status, metav1.PatchOptions{}, "status")
		return err
	}
	for i := range nodes {
		ready := corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}}
		if _, err := api.Nodes().Create(ctx, &corev1.Node{ObjectMeta: name(i), Status: ready}, metav1.CreateOptions{}); err != nil {
			b.Fatal(err)
		}
	}
	var writers errgroup.Group
	writers.SetLimit(32)
	for i := range pods {
		writers.Go(func() error {
			spec := corev1.PodSpec{NodeName: name(i % nodes).Name, Containers: []corev1.Container{{Name: "web", Image: webRef}}}
			if _, err := api.Pods("default").Create(ctx, &corev1.Pod{ObjectMeta: name(i), Spec: spec}, metav1.CreateOptions{}); err != nil {
				return err
			}
			return report(i, 0)
		})
	}
	if err := writers.Wait(); err != nil {
		b.Fatal(err)
	}
	done, tick := make(chan struct{}), time.Tick(20*time.Millisecond)
	writers.Go(func() (err error) {
		for i := 0; err == nil; i++ {
			select {
			case <-done:
				return nil
			case <-tick:
				err = report(i%pods, 1+i/pods)
			}
		}
		return err
	})
	c.runAtDesk(b, script)
	close(done)
	if err := writers.Wait(); err != nil {
		b.Fatal(err)
	}
}
