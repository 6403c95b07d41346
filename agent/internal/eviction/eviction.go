// Package eviction evicts pods under memory or PID pressure, and pods that exceed their ephemeral storage limits.
// For a disk that fills, it measures and stops the pods and claims that package diskowner names.
package eviction

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/agent/host/hostmemory"
	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/agent/internal/nodestatus"
	"github.com/shepherd-project/shepherd/agent/internal/selftest"
	"github.com/shepherd-project/shepherd/agent/runtime"
	"github.com/shepherd-project/shepherd/agent/volume/localvolume"
	"github.com/shepherd-project/shepherd/api/wire"
)

const (
	// Reason is in the status and the event of an evicted pod.
	Reason = "Evicted"
	// GracePeriod is the grace period of an evicted pod. It is short, as in Kubernetes, because the
	// pod goes on using the scarce resource.
	GracePeriod = time.Second
)

// Pods are the node's pods; see podsync.Manager.
type Pods interface {
	Running() map[string]*corev1.Pod
	Evict(pod *corev1.Pod, message string)
}

// Runtime measures and kills pods; see runtime.Runtime.
type Runtime interface {
	Pods(ctx context.Context) []runtime.PodStatus
	DiskUsage(ctx context.Context, podUID string) (map[string]tree.Usage, error)
	Memory(podUID string) (held, limit int64, err error)
	PIDs(podUID string) (used, limit int64, err error)
	KillPod(ctx context.Context, podUID string) error
}

// Volumes measures the emptyDir volumes of pods, and holds claims; see volume.Manager.
type Volumes interface {
	DiskUsage(ctx context.Context, pod *corev1.Pod) (map[string]tree.Usage, error)
	MemoryUsage(pod *corev1.Pod) int64
	HoldClaim(claim types.NamespacedName, reason string)
}

// LocalVolumes lists the claims on the node's disk; see localvolume.Manager.
type LocalVolumes interface {
	Claims() []localvolume.Claim
	IsListed() bool
}

// Config configures a Manager.
type Config struct {
	// LocalVolumeDir may be on another file system than DataDir.
	DataDir, LocalVolumeDir string
	// HoldsFile keeps the holds of claims for the next agent. It may be empty.
	HoldsFile string
	// HostMemory is hostmemory.Read for the cgroups of pods.
	HostMemory func() (hostmemory.Space, error)

	Pods         Pods
	Runtime      Runtime
	Volumes      Volumes
	LocalVolumes LocalVolumes
	// MeasureClaim is diskusage.Sampler.MeasureClaim.
	MeasureClaim func(ctx context.Context, dir string) (tree.Usage, error)
	// BoundPods returns all pods bound to this node, and whether they were ever listed.
	BoundPods func() (map[types.UID]*corev1.Pod, bool)

	Pressure *nodestatus.Pressure
	SelfTest *selftest.Checker
	// NodeStatus is kicked when the Node's conditions have changed.
	NodeStatus chan<- struct{}
	Logger     hclog.Logger
}

// Manager runs a monitor for each resource.
type Manager struct {
	cfg       Config
	logger    hclog.Logger
	evictions *prometheus.CounterVec

	holdsMu sync.Mutex
	holds   map[string]hold // by the claim's directory
}

// New returns a Manager, which continues the holds of the previous one.
func New(cfg Config) *Manager {
	m := &Manager{cfg: cfg, logger: cfg.Logger.Named("pods"), evictions: newCounter(), holds: map[string]hold{}}
	m.loadHolds()
	return m
}

// Run monitors the node until ctx ends.
func (m *Manager) Run(ctx context.Context) {
	g := loop.NewGroup(ctx, m.cfg.Logger)
	defer g.Wait()
	g.Every("storage limits", DiskInterval, nil, (&limitMonitor{Manager: m}).check)
	g.Every("memory", memoryInterval, nil, (&memoryMonitor{Manager: m}).check)
	g.Every("pids", pidInterval, nil, pidMonitor{m}.check)
}

// candidates returns the pods that may be evicted for pressure. Terminating ones are among them: a
// long grace period would otherwise get the pod's neighbours evicted in its place.
func (m *Manager) candidates() map[string]*corev1.Pod {
	pods := m.cfg.Pods.Running()
	bound, _ := m.cfg.BoundPods()
	for uid, pod := range bound {
		if pod.DeletionTimestamp != nil && !wire.PodFinished(pod) {
			pods[string(uid)] = pod
		}
	}
	return pods
}

// evictForPressure evicts a pod, and sets the Node's condition for the scarce resource.
func (m *Manager) evictForPressure(kind corev1.NodeConditionType, cause signal, pod *corev1.Pod, message string) {
	m.cfg.Pressure.RecordEviction(kind)
	loop.Kick(m.cfg.NodeStatus)
	m.evict(cause, pod, message)
}
