package agent

import (
	"context"
	"io"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/agent/image"
	"github.com/shepherd-project/shepherd/agent/internal/csi"
	"github.com/shepherd-project/shepherd/agent/internal/problem"
	"github.com/shepherd-project/shepherd/agent/network"
	"github.com/shepherd-project/shepherd/agent/runtime"
	"github.com/shepherd-project/shepherd/agent/runtime/cgroup"
	"github.com/shepherd-project/shepherd/agent/tree"
	"github.com/shepherd-project/shepherd/agent/volume"
	"github.com/shepherd-project/shepherd/api/wire"
)

// podRuntime is what pod sync needs of the runtime.
type podRuntime interface {
	Pods(ctx context.Context) []runtime.PodStatus
	PrepareUserNamespace(podUID string) (netns string, err error)
	CreatePod(ctx context.Context, p runtime.PodConfig) error
	StartContainer(ctx context.Context, podUID string, c runtime.ContainerConfig) error
	StopContainer(ctx context.Context, podUID, name string, grace time.Duration) error
	StopPod(ctx context.Context, podUID string) error
	RemovePod(ctx context.Context, podUID string, grace time.Duration) error
	Exec(ctx context.Context, podUID, container string, e runtime.ExecConfig) (int, error)
	DiskUsage(ctx context.Context, podUID string) (map[string]tree.Usage, error)
	SetResolvConf(ctx context.Context, podUID, text string) error
	Memory(podUID string) (held, limit int64, err error)
	Resize(ctx context.Context, podUID string, c cgroup.Controller, sizes map[string]runtime.Resources) (done []string, err error)
	LastWords(podUID, container string, attempt int) (string, error)
	Logs(ctx context.Context, podUID, container string, o runtime.LogOptions) (io.ReadCloser, error)
	LoggedPods() ([]string, error)
	Changed() <-chan struct{}
}

// podImages is what pod sync needs of the images that are here.
type podImages interface {
	LookupFor(namespace, ref string) (*image.Image, error)
}

// podNetwork is what pod sync needs of the network.
type podNetwork interface {
	AddPod(ctx context.Context, uid string, ports ...network.HostPort) (netns string, ip netip.Addr, err error)
	AddPodIn(ctx context.Context, uid, source string, ports ...network.HostPort) (netns string, ip netip.Addr, err error)
	Rest(known []netip.Addr) error
	PodIP(uid string) (netip.Addr, bool)
	RemovePod(ctx context.Context, uid string) error
	Pods() []string
}

// podPolicies is what pod sync needs of network policies.
type podPolicies interface {
	// admit returns once those of a new pod are in force.
	admit(ctx context.Context, pod *corev1.Pod) error
	// exist says whether there are any, of whichever pod.
	exist() bool
}

// podNames is what pod sync needs of the cluster's names.
type podNames interface {
	// servers is what pods ask; ok is false before it is known.
	servers() (list []string, ok bool)
}

// podManager makes what runs on this machine match the pods bound to it. Each
// pod has a worker of its own, so one that is slow delays no other.
type podManager struct {
	probeCounts *prometheus.CounterVec // may be nil

	cfg       *Config
	client    *client
	source    *podSource
	runtime   podRuntime
	images    podImages
	network   podNetwork
	names     podNames
	policies  podPolicies
	services  *serviceWatch
	volumes   *volume.Manager
	csi       *csi.Manager // may be nil
	local     *localVolumes
	objects   volume.Objects
	rounds    volumeRounds
	puller    *puller
	reporter  *statusReporter
	events    *recorder
	revisions *revisions
	machine   *machine
	problems  *problem.Set
	starts    startCheck
	news      chan struct{}                                             // kicked when the Node has something new to say
	heard     func(ctx context.Context) (sent time.Duration, err error) // see heartbeat.fresh
	logger    hclog.Logger

	shutdown atomic.Pointer[nodeShutdown] // not nil while the host shuts down

	mu      sync.Mutex
	workers map[string]*podWorker
	wg      sync.WaitGroup
	held    bool // kills are being held back, and that was said

	unkept bool // the last revision is not kept, and that was said; sync alone looks at it
}

var _ podNetwork = (*network.Manager)(nil)

// sync hands every worker what the server wants of its pod, and makes workers
// for pods that are new on either side. It does nothing that can take long.
func (m *podManager) sync(ctx context.Context) {
	if m.source.takeRewound() {
		m.forgetVersions()
	}
	pods, synced := m.source.snapshot()
	if !synced {
		return // without a list nothing is known to be missing
	}
	m.restAddresses(pods)
	for _, pod := range pods {
		m.worker(ctx, string(pod.UID)).update(pod)
	}
	local := map[string]runtime.PodStatus{}
	for _, st := range m.runtime.Pods(ctx) {
		local[st.UID] = st
	}
	m.eachLocal(local, func(uid string) {
		if _, wanted := pods[types.UID(uid)]; !wanted {
			m.worker(ctx, uid).missing(local[uid].Namespace, local[uid].Name)
		}
	})
	err := m.revisions.save()
	if err != nil && !m.unkept {
		m.logger.Error("cannot persist the last seen revision; retrying", "error", err)
	}
	m.unkept = err != nil
}

// restAddresses keeps those that the pods had from each other, before any of them is made anew.
func (m *podManager) restAddresses(pods map[types.UID]*corev1.Pod) {
	m.mu.Lock()
	begun := len(m.workers) > 0
	m.mu.Unlock()
	if begun {
		return
	}
	var known []netip.Addr
	for _, pod := range pods {
		if ip, err := netip.ParseAddr(pod.Status.PodIP); err == nil && !pod.Spec.HostNetwork {
			known = append(known, ip)
		}
	}
	if len(known) == 0 {
		return
	}
	if err := m.network.Rest(known); err != nil {
		m.logger.Warn("IP reuse cooldown failed: pod IPs may be reused too early", "error", err)
	}
}

// eachLocal calls fn for every pod that has anything on this machine.
func (m *podManager) eachLocal(local map[string]runtime.PodStatus, fn func(uid string)) {
	seen := map[string]bool{selfTestUID: true}
	add := func(uid string) {
		if !seen[uid] {
			seen[uid] = true
			fn(uid)
		}
	}
	for uid := range local {
		add(uid)
	}
	for _, uid := range m.network.Pods() {
		add(uid)
	}
	for _, list := range []func() ([]string, error){m.volumes.Pods, m.runtime.LoggedPods} {
		uids, err := list()
		if err != nil {
			m.logger.Error("cannot list all orphaned pod resources", "error", err)
		}
		for _, uid := range uids {
			add(uid)
		}
	}
	m.mu.Lock()
	workers := make([]string, 0, len(m.workers))
	for uid := range m.workers {
		workers = append(workers, uid)
	}
	m.mu.Unlock()
	for _, uid := range workers {
		add(uid)
	}
}

// worker returns the pod's worker and starts one if there is none.
func (m *podManager) worker(ctx context.Context, uid string) *podWorker {
	m.mu.Lock()
	defer m.mu.Unlock()
	if w := m.workers[uid]; w != nil {
		return w
	}
	w := newPodWorker(m, uid)
	m.workers[uid] = w
	m.wg.Go(func() { w.run(ctx) })
	return w
}

// forget removes a worker that has nothing more to do, unless it was told of
// something new meanwhile.
func (m *podManager) forget(w *podWorker) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.dirty {
		return false
	}
	delete(m.workers, w.uid)
	if m.probeCounts != nil {
		m.probeCounts.DeletePartialMatch(prometheus.Labels{"pod_uid": w.uid})
	}
	return true
}

// claimSpace is how full the volumes of claims are.
func (m *podManager) claimSpace() (map[types.NamespacedName]*volume.Space, error) {
	pods, _ := m.source.snapshot()
	return m.volumes.ClaimSpace(slices.Collect(maps.Values(pods)))
}

// reported takes the pod as the server has it after a status report.
func (m *podManager) reported(pod *corev1.Pod) {
	m.mu.Lock()
	w := m.workers[string(pod.UID)]
	m.mu.Unlock()
	if w != nil {
		w.refresh(pod)
	}
}

// find returns the pod with this UID as last seen.
func (m *podManager) find(uid string) *corev1.Pod {
	m.mu.Lock()
	w := m.workers[uid]
	m.mu.Unlock()
	if w == nil {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.pod
}

// watchRuntime wakes the workers of pods in which something has changed.
func (m *podManager) watchRuntime(ctx context.Context) {
	last := map[string]runtime.PodStatus{}
	for {
		select {
		case <-m.runtime.Changed():
		case <-ctx.Done():
			return
		}
		now := map[string]runtime.PodStatus{}
		for _, st := range m.runtime.Pods(ctx) {
			now[st.UID] = st
			if !reflect.DeepEqual(last[st.UID], st) {
				m.wake(st.UID)
			}
		}
		for uid := range last {
			if _, ok := now[uid]; !ok {
				m.wake(uid)
			}
		}
		last = now
	}
}

// wakeAll makes every worker look at its pod again.
func (m *podManager) wakeAll() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, w := range m.workers {
		kick(w.wake)
	}
}

func (m *podManager) wake(uid string) {
	m.mu.Lock()
	w := m.workers[uid]
	m.mu.Unlock()
	if w != nil {
		kick(w.wake)
	}
}

// mayKill says whether pods that the cluster does not know may be killed now.
func (m *podManager) mayKill() error {
	err := m.revisions.mayKill()
	m.mu.Lock()
	defer m.mu.Unlock()
	if err != nil && !m.held {
		m.logger.Error("removal of unknown pods is suspended", "error", err, "annotation", wire.AnnotationRestoreEpoch)
	}
	m.held = err != nil
	return err
}

// wait returns when all workers have returned.
func (m *podManager) wait() { m.wg.Wait() }
