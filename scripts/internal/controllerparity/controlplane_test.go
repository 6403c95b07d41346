package controllerparity

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/util/keyutil"

	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// kubernetesPrograms is what `scripts/setup kubernetes` fetches.
const kubernetesPrograms = "forge/kubernetes/bin"

// featureGates turn on in the recorded version what is a default in the version that Shepherd reports.
const featureGates = "--feature-gates=MaxUnavailableStatefulSet=true"

// kubeControllers are those that act on the observed kinds.
const kubeControllers = "cronjob,daemonset,deployment,disruption,endpoint,endpointslice,endpointslicemirroring," +
	"garbagecollector,horizontalpodautoscaling,job,namespace,nodelifecycle,persistentvolume-binder,podgc,pv-protection," +
	"pvc-protection,replicaset,resourcequota,statefulset,taint-eviction-controller,ttl-after-finished"

// syncPeriod is that of the autoscaler and the volume binder.
const syncPeriod = 6 * time.Second

const kubeconfig = `---
{apiVersion: v1, kind: Config, current-context: test,
  contexts: [{name: test, context: {cluster: test, user: test}}],
  clusters: [{name: test, cluster: {server: "https://%s", certificate-authority: %q}}],
  users: [{name: test, user: {token: %q}}]}`

const schedulerConfig = `---
{apiVersion: kubescheduler.config.k8s.io/v1, kind: KubeSchedulerConfiguration,
  leaderElection: {leaderElect: false}, clientConnection: {kubeconfig: %q, qps: 5000, burst: 5000},
  podInitialBackoffSeconds: 1, podMaxBackoffSeconds: 1, parallelism: 1}`

// endpoint is one of Kubernetes' programs. It sends requests that have only a path there.
type endpoint struct {
	address   string
	transport http.RoundTripper
}

func (e *endpoint) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.URL = &url.URL{Scheme: "https", Host: e.address, Path: r.URL.Path, RawQuery: r.URL.RawQuery}
	return e.transport.RoundTrip(r)
}

// controlPlane is etcd, kube-apiserver, kube-controller-manager and kube-scheduler on loopback.
type controlPlane struct {
	t                        *testing.T
	bin, dir, token          string
	api, manager, scheduling *endpoint
}

// startAPIServer starts the first half of a control plane. It ends with the test.
func startAPIServer(t *testing.T) *controlPlane {
	p := &controlPlane{t: t, bin: testenv.Fetched(t, kubernetesPrograms), dir: t.TempDir(), token: rand.Text()}
	p.write("key", string(must(keyutil.MakeEllipticPrivateKeyPEM())))
	p.write("tokens", p.token+",admin,admin,system:masters\n")
	etcd, peer := "http://"+must(daemons.FreeAddress()), "http://"+must(daemons.FreeAddress())
	p.spawn("etcd", "--data-dir", p.file("etcd"), "--unsafe-no-fsync", "--listen-client-urls", etcd,
		"--advertise-client-urls", etcd, "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer,
		"--initial-cluster", "default="+peer)
	p.api = p.serve("kube-apiserver", "/readyz", "--etcd-servers", etcd, "--cert-dir", p.dir,
		"--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none", "--token-auth-file", p.file("tokens"),
		"--service-cluster-ip-range=10.43.0.0/16", "--service-account-issuer=https://kubernetes.default.svc",
		"--service-account-key-file", p.file("key"), "--service-account-signing-key-file", p.file("key"),
		// Events and service accounts are not compared, and would take half of the CPU time.
		"--runtime-config=/v1/events=false,events.k8s.io/v1=false", "--enable-priority-and-fairness=false",
		"--max-requests-inflight=0", "--max-mutating-requests-inflight=0",
		"--disable-admission-plugins=ServiceAccount,TaintNodesByCondition")
	return p
}

func (p *controlPlane) startControllers() {
	p.write("kubeconfig", fmt.Sprintf(kubeconfig, p.api.address, p.file("apiserver.crt"), p.token))
	p.write("scheduler", fmt.Sprintf(schedulerConfig, p.file("kubeconfig")))
	serving := []string{
		"--tls-cert-file", p.file("apiserver.crt"), "--tls-private-key-file", p.file("apiserver.key"),
		"--authorization-always-allow-paths=/healthz,/readyz,/metrics",
	}
	p.scheduling = p.serve("kube-scheduler", "/readyz", append(serving, "--config", p.file("scheduler"))...)
	p.manager = p.serve("kube-controller-manager", "/healthz", append(serving, "--kubeconfig", p.file("kubeconfig"),
		"--leader-elect=false", "--controllers", kubeControllers, "--kube-api-qps=5000", "--kube-api-burst=5000",
		"--node-monitor-grace-period=24h", "--node-startup-grace-period=24h", "--node-monitor-period=1m",
		"--horizontal-pod-autoscaler-sync-period", syncPeriod.String(), "--pvclaimbinder-sync-period", syncPeriod.String(),
		"--horizontal-pod-autoscaler-downscale-stabilization=0")...)
}

func (p *controlPlane) file(name string) string { return filepath.Join(p.dir, name) }

func (p *controlPlane) write(name, text string) {
	if err := os.WriteFile(p.file(name), []byte(text), 0o600); err != nil {
		p.t.Fatal(err)
	}
}

func (p *controlPlane) spawn(program string, args ...string) *daemons.Daemon {
	d := &daemons.Daemon{Path: filepath.Join(p.bin, program), Args: args, Log: p.file(program + ".log")}
	if err := d.Start(); err != nil {
		p.t.Fatal(err)
	}
	p.t.Cleanup(func() {
		if !d.Running() {
			p.t.Errorf("%s has ended:\n%s", program, d.Tail(20))
		} else if err := d.Kill(); err != nil {
			p.t.Error(err)
		}
	})
	return d
}

// serve starts a program, and waits until it responds at a path.
func (p *controlPlane) serve(program, path string, args ...string) *endpoint {
	e := &endpoint{address: must(daemons.FreeAddress())}
	host, port, _ := strings.Cut(e.address, ":")
	d := p.spawn(program, append(args, "--bind-address", host, "--secure-port", port, featureGates)...)
	ctx, cancel := context.WithCancel(p.t.Context())
	defer cancel()
	config := &rest.Config{BearerToken: p.token}
	config.CAFile, config.ServerName = p.file("apiserver.crt"), "kubernetes"
	err := daemons.Poll(ctx, func() (err error) {
		if !d.Running() {
			cancel()
			return errors.New("it has ended")
		}
		if e.transport, err = rest.TransportFor(config); err == nil {
			_, err = send(e, "GET", path, nil)
		}
		return err
	})
	if err != nil {
		p.t.Fatalf("%s: %v\n%s", program, err, d.Tail(20))
	}
	return e
}

// drain returns when the controllers and the scheduler have done all that is in their queues now. The queues need not
// become empty: periodic work fills them faster than a busy machine empties them.
func (p *controlPlane) drain(ctx context.Context) error {
	queued, err := readMetrics(p.manager)
	if err != nil {
		return err
	}
	for current := queued; !hasDone(current, queued); {
		if current, err = pauseAndRead(ctx, p.manager); err != nil {
			return err
		}
	}
	scheduler, err := readMetrics(p.scheduling)
	for err == nil && isScheduling(scheduler) {
		scheduler, err = pauseAndRead(ctx, p.scheduling)
	}
	return err
}

func hasDone(current, queued map[string]float64) bool {
	for name, added := range queued {
		queue, ok := strings.CutPrefix(name, "workqueue_adds_total")
		if ok && current["workqueue_work_duration_seconds_count"+queue] < added {
			return false
		}
	}
	return true
}

func isScheduling(metrics map[string]float64) bool {
	pending := metrics[`scheduler_pending_pods{queue="active"}`] + metrics[`scheduler_pending_pods{queue="backoff"}`]
	return pending > 0 || metrics[`scheduler_goroutines{operation="binding"}`] > 0
}

// pauseAndRead leaves the CPU to the program before it reads the metrics.
func pauseAndRead(ctx context.Context, e *endpoint) (map[string]float64, error) {
	select {
	case <-time.After(300 * time.Millisecond):
		return readMetrics(e)
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// readMetrics returns the samples by their names and labels, without the buckets of histograms.
func readMetrics(e *endpoint) (map[string]float64, error) {
	text, err := send(e, "GET", "/metrics", nil)
	if err != nil {
		return nil, err
	}
	samples := map[string]float64{}
	for line := range strings.SplitSeq(strings.TrimSpace(string(text)), "\n") {
		if strings.HasPrefix(line, "#") || strings.Contains(line, "_bucket{") {
			continue
		}
		space := strings.LastIndexByte(line, ' ')
		if samples[line[:space]], err = strconv.ParseFloat(line[space+1:], 64); err != nil {
			return nil, fmt.Errorf("metric %s: %w", line, err)
		}
	}
	return samples, nil
}
