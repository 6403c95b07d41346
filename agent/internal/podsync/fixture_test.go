package podsync

import (
	"context"
	"fmt"
	"net/netip"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/shepherd-project/shepherd/agent/host/diskspace"
	"github.com/shepherd-project/shepherd/agent/host/hostmemory"
	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/host/problem"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/agent/image"
	"github.com/shepherd-project/shepherd/agent/image/imagepull"
	"github.com/shepherd-project/shepherd/agent/internal/deletedpods"
	"github.com/shepherd-project/shepherd/agent/internal/devices"
	"github.com/shepherd-project/shepherd/agent/internal/diskowner"
	"github.com/shepherd-project/shepherd/agent/internal/eviction"
	"github.com/shepherd-project/shepherd/agent/internal/machine"
	"github.com/shepherd-project/shepherd/agent/internal/nodestatus"
	"github.com/shepherd-project/shepherd/agent/internal/podsource"
	"github.com/shepherd-project/shepherd/agent/internal/podstatus"
	"github.com/shepherd-project/shepherd/agent/internal/selftest"
	"github.com/shepherd-project/shepherd/agent/network"
	"github.com/shepherd-project/shepherd/agent/network/service"
	"github.com/shepherd-project/shepherd/agent/upstream/agenttest"
	"github.com/shepherd-project/shepherd/agent/upstream/apiclient"
	"github.com/shepherd-project/shepherd/agent/upstream/events"
	"github.com/shepherd-project/shepherd/agent/volume"
	"github.com/shepherd-project/shepherd/agent/volume/localvolume"
)

// node is a real Manager in a synctest bubble, between a fake cluster and a fake runtime. Its
// syncs, hooks, probes, evictions, status reports and events are real.
type node struct {
	*Manager
	t         *testing.T
	cluster   *agenttest.Cluster
	runtime   *fakeRuntime
	space     diskspace.Space // guarded by the runtime's mutex
	servers   []string        // cluster DNS
	problems  *problem.Set
	pressure  *nodestatus.Pressure
	local     *localvolume.Manager
	starts    prometheus.Histogram
	owner     diskowner.Config
	evictions prometheus.Collector
	stop      func()
}

// start wires and runs the components for pods, as the agent does. Another start is a new agent's.
func (n *node) start(dir string) {
	must := func(err error) {
		n.t.Helper()
		if err != nil {
			n.t.Fatal(err)
		}
	}
	client, log, registry := n.cluster.Client(), hclog.NewNullLogger(), NewRegistry()
	revisions, err := podsource.OpenRevisions(filepath.Join(dir, "revision"))
	must(err)
	volumes, err := volume.New(volume.Config{DataDir: filepath.Join(dir, "data"), RunDir: filepath.Join(dir, "run"), LocalDir: filepath.Join(dir, "local"),
		Objects: client.Objects(), Claims: client.Objects(), Tokens: apiclient.NewTokenCache(client)})
	must(err)
	source := podsource.NewStore(revisions)
	n.problems, n.pressure, n.starts = problem.NewSet(), &nodestatus.Pressure{}, podstatus.NewStartHistogram()
	n.local = localvolume.New(localvolume.Config{Client: client, Volumes: volumes.Local(), Logger: log})
	plugged, err := devices.New(devices.Config{RecordDir: filepath.Join(dir, "devices"), Pods: source.Snapshot, OnChange: registry.WakeAll, Logger: log})
	must(err)
	deleted := deletedpods.Open(deletedpods.Config{Dir: filepath.Join(dir, "deleted"), Logs: n.runtime, Now: time.Now, Logger: log})
	n.Manager = New(Config{
		NodeName: "n1", ClusterDomain: "cluster.local", RunDir: dir, KubeletDir: filepath.Join(dir, "kubelet"), SyncInterval: 3 * time.Second,
		Registry: registry, Source: source, Revisions: revisions, Client: client, Machine: newMachine(1 << 40),
		Runtime: n.runtime, Images: fakeImages{}, Network: &fakeNetwork{}, Policies: fakePolicies(0), Services: noServices{}, DNS: fakeDNS(n.servers),
		Volumes: volumes, Devices: plugged, Deleted: deleted, Metrics: NewMetrics(), Logger: log,
		Reporter: podstatus.New(podstatus.Config{Client: client, Latest: registry.Find, OnUpdate: registry.Updated, Starts: n.starts, Logger: log}),
		Events:   events.New(events.Config{NodeName: "n1", Client: client, Logger: log}),
		Puller:   imagepull.New(imagepull.Config{Store: fakeImages{}, Objects: client.Objects(), Parallel: 1, Logger: log}),
		SelfTest: selftest.New(selftest.Config{Problems: n.problems, OnRecovery: registry.WakeAll, Logger: log}),
	})
	evictor := eviction.New(eviction.Config{
		Pods: n.Manager, Runtime: n.runtime, Volumes: volumes, LocalVolumes: n.local, MeasureClaim: tree.Measure, BoundPods: source.Snapshot,
		Pressure: n.pressure, SelfTest: n.cfg.SelfTest, Logger: log,
		HostMemory: func() (hostmemory.Space, error) { return hostmemory.Space{Total: 64 << 30, Available: 32 << 30}, nil },
	})
	n.owner = diskowner.Config{
		Dirs: []string{dir}, Stores: []diskowner.Store{diskowner.Logs(dir, deleted)}, Users: evictor.DiskUsers, Report: evictor.ReportDisk, Logger: log,
		Measure: func(string) (diskspace.Space, error) {
			n.runtime.mu.Lock()
			defer n.runtime.mu.Unlock()
			return n.space, nil
		},
	}
	revision := "1"
	if pod := n.cluster.Pod(); pod != nil {
		revision = pod.ResourceVersion
	}
	must(source.Replace(revision, nil))
	n.cluster.Watch(func(kind watch.EventType, pod *corev1.Pod) { must(source.Apply(kind, pod)) })
	ctx, cancel := context.WithCancel(context.Background())
	n.evictions = evictor.Metrics()
	var wg sync.WaitGroup
	for _, run := range []func(context.Context){n.cfg.Reporter.Run, n.cfg.Events.Run, evictor.Run, diskowner.New(n.owner).Run, deleted.Run, n.Manager.Run} {
		wg.Go(func() { run(ctx) })
	}
	n.stop = func() {
		cancel()
		wg.Wait()
		n.cfg.Puller.Wait()
	}
}

// run binds a pod to the node.
func (n *node) run(pod *corev1.Pod) { n.cluster.Put(pod) }

// after lets time pass, and everything settle that it has caused.
func (n *node) after(d time.Duration) *corev1.Pod {
	time.Sleep(d) // of the bubble
	synctest.Wait()
	return n.cluster.Pod()
}

// onNode runs a test with a node whose time passes by itself.
func onNode(t *testing.T, test func(n *node)) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		n := &node{t: t, cluster: agenttest.NewCluster(t), runtime: newFakeRuntime(), servers: []string{"10.43.0.10"}}
		n.start(dir)
		test(n)
		n.stop()
	})
}

func execHook(command string) *corev1.LifecycleHandler {
	return &corev1.LifecycleHandler{Exec: &corev1.ExecAction{Command: []string{command}}}
}

func execProbe(command string) *corev1.Probe {
	return &corev1.Probe{ProbeHandler: corev1.ProbeHandler{Exec: &corev1.ExecAction{Command: []string{command}}}, PeriodSeconds: 10, FailureThreshold: 1}
}

// fakeDNS are the cluster DNS addresses.
type fakeDNS []string

func newMachine(memory int64) *machine.Machine {
	return machine.New(machine.Config{Host: machine.Host{InitialIP: netip.MustParseAddr("10.9.0.1"), Memory: memory}})
}

// noServices is a cluster without Services.
type noServices struct{}

func (noServices) Variables(context.Context, string, bool) ([]service.Variable, error) {
	return nil, nil
}

func (f fakeDNS) Servers() ([]string, bool) { return f, true }

// fakePolicies is how long it takes until network policies are in force; 0: there are none.
type fakePolicies time.Duration

func (p fakePolicies) Admit(ctx context.Context, _ *corev1.Pod) error {
	loop.Sleep(ctx, time.Duration(p))
	return nil
}

func (p fakePolicies) Any() bool { return p > 0 }

// fakeNetwork gives every pod the same address, and notes what it is asked for.
type fakeNetwork struct {
	mu      sync.Mutex
	calls   []string
	removed []string
	unsent  func() int64 // nil: nothing
}

func (f *fakeNetwork) record(call string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.calls = append(f.calls, call)
}

func (f *fakeNetwork) AddPod(_ context.Context, uid string, _ ...network.HostPort) (string, netip.Addr, error) {
	f.record("add " + uid)
	return "/run/netns/x", netip.MustParseAddr("10.0.0.2"), nil
}

func (f *fakeNetwork) Rest(known []netip.Addr) error {
	f.record(fmt.Sprint("rest ", known))
	return nil
}

func (f *fakeNetwork) RemovePod(_ context.Context, uid string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.removed = append(f.removed, uid)
	return nil
}

func (f *fakeNetwork) Unsent(string) (int64, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.unsent == nil {
		return 0, nil
	}
	return f.unsent(), nil
}

func (*fakeNetwork) PodIPs(string) []netip.Addr { return []netip.Addr{netip.MustParseAddr("10.0.0.2")} }

func (*fakeNetwork) Pods() []string { return nil }

func (f *fakeNetwork) AddPodIn(ctx context.Context, uid, _ string, ports ...network.HostPort) (string, netip.Addr, error) {
	return f.AddPod(ctx, uid, ports...)
}

// fakeImages has every image but those named "absent".
type fakeImages struct{}

func (fakeImages) LookupFor(_, ref string) (*image.Image, error) {
	if strings.HasPrefix(ref, "absent") {
		return nil, fmt.Errorf("no image %s", ref)
	}
	return &image.Image{Ref: ref, Digest: "sha256:1", Layers: []string{"/"}}, nil
}

func (f fakeImages) Ensure(_ context.Context, r image.Request) (*image.Image, error) {
	return f.LookupFor(r.Namespace, r.Ref)
}

func (fakeImages) ImportDir(context.Context) ([]*image.Image, error) { return nil, nil }

func (fakeImages) Sweep(context.Context) error { return nil }

func (fakeImages) Prune(func() ([]string, error)) (int, error) { return 0, nil }
