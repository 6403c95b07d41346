// Package podsync makes the pods on this node match those bound to it.
//
// The Manager has one worker goroutine per pod, so a slow pod delays no other. A worker owns the
// state of its containers and its sandbox. It hands in-place resize to a resizer, volumes to a
// volumeSyncer, fencing to a fencer, and image pulls to an imageFetcher.
package podsync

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

	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/host/poduid"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/agent/image"
	"github.com/shepherd-project/shepherd/agent/image/imagepull"
	"github.com/shepherd-project/shepherd/agent/internal/datareport"
	"github.com/shepherd-project/shepherd/agent/internal/deletedpods"
	"github.com/shepherd-project/shepherd/agent/internal/devices"
	"github.com/shepherd-project/shepherd/agent/internal/eviction"
	"github.com/shepherd-project/shepherd/agent/internal/machine"
	"github.com/shepherd-project/shepherd/agent/internal/podsource"
	"github.com/shepherd-project/shepherd/agent/internal/podspec"
	"github.com/shepherd-project/shepherd/agent/internal/podstatus"
	"github.com/shepherd-project/shepherd/agent/internal/selftest"
	"github.com/shepherd-project/shepherd/agent/network"
	"github.com/shepherd-project/shepherd/agent/network/service"
	"github.com/shepherd-project/shepherd/agent/runtime"
	"github.com/shepherd-project/shepherd/agent/runtime/cgroup"
	"github.com/shepherd-project/shepherd/agent/upstream/apiclient"
	"github.com/shepherd-project/shepherd/agent/upstream/events"
	"github.com/shepherd-project/shepherd/agent/volume"
	"github.com/shepherd-project/shepherd/agent/volume/csi"
	"github.com/shepherd-project/shepherd/api/wire"
)

// Runtime runs pods and containers; see runtime.Runtime.
type Runtime interface {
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

// Network connects pods; see network.Manager.
type Network interface {
	AddPod(ctx context.Context, uid string, ports ...network.HostPort) (netns string, ip netip.Addr, err error)
	AddPodIn(ctx context.Context, uid, source string, ports ...network.HostPort) (netns string, ip netip.Addr, err error)
	Rest(known []netip.Addr) error
	PodIPs(uid string) []netip.Addr
	Unsent(uid string) (bytes int64, err error)
	RemovePod(ctx context.Context, uid string) error
	Pods() []string
}

// Policies enforces NetworkPolicies; see netsync.Policies.
type Policies interface {
	// Admit returns once those of a new pod are enforced.
	Admit(ctx context.Context, pod *corev1.Pod) error
	// Any reports whether the cluster has any.
	Any() bool
}

// Source has the pods bound to this node; see podsource.Store.
type Source interface {
	Snapshot() (pods map[types.UID]*corev1.Pod, synced bool)
	TakeRewound() bool
	Changed() <-chan struct{}
}

// Images has the images that are present on this node; see image.Store.
type Images interface {
	LookupFor(namespace, ref string) (*image.Image, error)
}

// DNS has the cluster DNS address; see dnssync.Syncer.
type DNS interface {
	Servers() (list []string, synced bool)
}

// Services has the Service environment variables; see netsync.Services.
type Services interface {
	Variables(ctx context.Context, namespace string, links bool) ([]service.Variable, error)
}

// Config configures a Manager.
type Config struct {
	// Rehearsal is as in agent.Config.
	Rehearsal bool

	NodeName, ClusterDomain string
	RunDir, KubeletDir      string
	// SyncInterval is the longest time between two syncs of a pod.
	SyncInterval time.Duration
	// DefaultAppArmor gives the default profile to containers that name none, if the host has AppArmor.
	DefaultAppArmor bool

	Registry  *Registry
	Source    Source
	Revisions *podsource.Revisions
	Client    *apiclient.Client
	Reporter  *podstatus.Reporter
	Events    *events.Recorder

	Machine  *machine.Machine
	Features machine.Features
	Runtime  Runtime
	Images   Images
	Puller   *imagepull.Puller
	Network  Network
	Policies Policies
	Services Services
	DNS      DNS
	Volumes  *volume.Manager
	CSI      *csi.Manager     // may be nil
	Devices  *devices.Manager // may be nil
	SelfTest *selftest.Checker
	Deleted  *deletedpods.Store // may be nil

	// ReclaimDisk is diskowner.Owner.ReclaimForPod. It may be nil.
	ReclaimDisk func(context.Context)
	// Node returns this Node as last seen, or nil. It may be nil.
	Node func() *corev1.Node
	// IsReadyEndpoint is that of netsync.Services. It may be nil.
	IsReadyEndpoint func(netip.Addr) bool
	// Heartbeat is heartbeat.Sender.SendNow.
	Heartbeat func(ctx context.Context) (sent time.Duration, err error)
	// Probes counts probe results; see NewProbeCounter. It may be nil.
	Probes  *prometheus.CounterVec
	Metrics *Metrics
	Logger  hclog.Logger
}

// Manager starts and stops the pod workers. It is safe for concurrent use, but only one goroutine
// calls Run.
type Manager struct {
	*Registry
	cfg    Config
	logger hclog.Logger
	rounds apiclient.RefreshRounds
	wg     sync.WaitGroup
	data   *datareport.Config // nil if the node makes no reports; set before the first worker starts

	shutdown       atomic.Pointer[nodeShutdown] // not nil while the host shuts down
	killsSuspended bool                         // that was logged; guarded by Registry.mu
	saveFailed     bool                         // that was logged; belongs to sync
}

// New returns a Manager.
func New(cfg Config) *Manager {
	cfg.Runtime = measuredRuntime{cfg.Runtime, cfg.Metrics}
	return &Manager{Registry: cfg.Registry, cfg: cfg, logger: cfg.Logger.Named("pods")}
}

// Run syncs pods until ctx ends, and waits for the workers. Pods keep running. Call it after
// Recovery.Run has succeeded.
func (m *Manager) Run(ctx context.Context) {
	defer m.awaitWorkers()
	g := loop.NewGroup(ctx, m.cfg.Logger)
	defer g.Wait()
	g.Go("runtime watch", m.watchRuntime)
	m.startDataReports(g)
	if m.cfg.CSI != nil {
		g.Go("fenced volumes", m.releaseFencedVolumes)
	}
	g.Every("pod resync", m.cfg.SyncInterval, nil, func(context.Context) { m.WakeAll() })
	g.Every("pod sync", m.cfg.SyncInterval, m.cfg.Source.Changed(), m.sync)
}

// stopTimeout is how long the agent's exit waits for the pods' workers. That is well below the time after which a
// node turns NotReady.
const stopTimeout = 3 * time.Second

// awaitWorkers leaves a worker behind that hangs, as in a call to a share whose server is gone. For its pod that is a
// crash of the agent, which each step must survive anyway. Waiting would cost all other pods their node.
func (m *Manager) awaitWorkers() {
	ended := make(chan struct{})
	go func() {
		m.wg.Wait()
		close(ended)
	}()
	select {
	case <-ended:
	case <-time.After(stopTimeout):
		m.logger.Warn("the agent stops while the sync of a pod is still in flight; a volume's file system may hang")
	}
}

var _ Network = (*network.Manager)(nil)

// sync hands each worker its pod's desired state, and starts workers for pods that are new in the
// API or on the node. It does nothing slow.
func (m *Manager) sync(ctx context.Context) {
	if m.cfg.Source.TakeRewound() {
		m.forgetVersions()
	}
	pods, synced := m.cfg.Source.Snapshot()
	if !synced {
		return // without a list nothing is known to be missing
	}
	m.coolDownIPs(pods)
	for _, pod := range pods {
		m.ensureWorker(ctx, string(pod.UID)).offer(pod)
	}
	local := map[string]runtime.PodStatus{}
	for _, st := range m.cfg.Runtime.Pods(ctx) {
		local[st.UID] = st
	}
	m.eachLocal(local, func(uid string) {
		if _, wanted := pods[types.UID(uid)]; !wanted {
			m.ensureWorker(ctx, uid).markAbsent(local[uid].Namespace, local[uid].Name)
		}
	})
	err := m.cfg.Revisions.Save()
	if err != nil && !m.saveFailed {
		m.logger.Error("cannot persist the last seen revision; retrying", "error", err)
	}
	m.saveFailed = err != nil
}

// coolDownIPs starts the IP reuse cooldown for the pods' previous IPs, before any sandbox is
// recreated. So no pod gets another one's IP after a reboot.
func (m *Manager) coolDownIPs(pods map[types.UID]*corev1.Pod) {
	m.mu.Lock()
	begun := len(m.workers) > 0
	m.mu.Unlock()
	if begun {
		return
	}
	var known []netip.Addr
	for _, pod := range pods {
		if !pod.Spec.HostNetwork {
			known = append(known, podspec.StatusIPs(pod)...)
		}
	}
	if len(known) == 0 {
		return
	}
	if err := m.cfg.Network.Rest(known); err != nil {
		m.logger.Warn("IP reuse cooldown failed: pod IPs may be reused too early", "error", err)
	}
}

// eachLocal calls fn for every pod that has anything on this machine.
func (m *Manager) eachLocal(local map[string]runtime.PodStatus, fn func(uid string)) {
	seen := map[string]bool{selftest.PodUID: true}
	add := func(uid string) {
		if !seen[uid] {
			seen[uid] = true
			fn(uid)
		}
	}
	for uid := range local {
		add(uid)
	}
	for _, uid := range slices.Concat(m.cfg.Network.Pods(), m.cfg.Devices.Pods()) {
		add(uid)
	}
	for _, list := range []func() ([]string, error){m.cfg.Volumes.Pods, m.cfg.Runtime.LoggedPods} {
		uids, err := list()
		if err != nil {
			m.logger.Error("cannot list all orphaned pod resources", "error", err)
		}
		for _, uid := range uids {
			if poduid.Valid(uid) {
				add(uid)
			}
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

// ensureWorker returns the pod's worker and starts one if there is none.
func (m *Manager) ensureWorker(ctx context.Context, uid string) *worker {
	m.mu.Lock()
	defer m.mu.Unlock()
	if w := m.workers[uid]; w != nil {
		return w
	}
	w := newWorker(ctx, m, uid)
	m.workers[uid] = w
	m.wg.Go(func() { w.run() })
	return w
}

// forget removes a finished worker, unless it got an update meanwhile.
func (m *Manager) forget(w *worker) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.dirty {
		return false
	}
	delete(m.workers, w.uid)
	if m.cfg.Probes != nil {
		m.cfg.Probes.DeletePartialMatch(prometheus.Labels{"pod_uid": w.uid})
	}
	return true
}

// ClaimSpace returns the usage of the claims that pods mount.
func (m *Manager) ClaimSpace() (map[types.NamespacedName]*volume.Space, error) {
	pods, _ := m.cfg.Source.Snapshot()
	return m.cfg.Volumes.ClaimSpace(slices.Collect(maps.Values(pods)))
}

// watchRuntime wakes the workers of pods in which something has changed.
func (m *Manager) watchRuntime(ctx context.Context) {
	last := map[string]runtime.PodStatus{}
	var listedAt time.Time
	for {
		select {
		case <-m.cfg.Runtime.Changed():
		case <-ctx.Done():
			return
		}
		start, now := time.Now(), map[string]runtime.PodStatus{}
		for _, st := range m.cfg.Runtime.Pods(ctx) {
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
		m.cfg.Metrics.observeRelist(listedAt, start)
		last, listedAt = now, start
	}
}

// mayKill says whether pods that the cluster does not know may be killed now.
func (m *Manager) mayKill() error {
	err := m.cfg.Revisions.MayKill()
	m.mu.Lock()
	defer m.mu.Unlock()
	if err != nil && !m.killsSuspended {
		m.logger.Error("removal of unknown pods is suspended", "error", err, "annotation", wire.AnnotationRestoreEpoch)
	}
	m.killsSuspended = err != nil
	return err
}

// Evict stops a pod and makes it Failed, so that its controller replaces it.
func (m *Manager) Evict(pod *corev1.Pod, message string) {
	m.mu.Lock()
	w := m.workers[string(pod.UID)]
	m.mu.Unlock()
	if w == nil {
		return
	}
	w.mu.Lock()
	w.evicted = message
	if pod.DeletionTimestamp != nil && w.interrupt != nil {
		w.interrupt() // its grace period is shorter now
	}
	w.mu.Unlock()
	m.logger.Warn("pod evicted", "pod", pod.Namespace+"/"+pod.Name, "reason", message)
	m.cfg.Events.Pod(pod, "", corev1.EventTypeWarning, eviction.Reason, "Evicted: %s", message)
	loop.Kick(w.wake)
}
