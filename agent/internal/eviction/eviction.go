// Package eviction evicts pods under disk, memory or PID pressure, and pods that exceed their
// ephemeral storage limits. It removes the output of deleted pods, unused images and the volumes of
// deleted claims before it evicts for disk space.
package eviction

import (
	"context"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/agent/host/hostmemory"
	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/agent/image"
	"github.com/shepherd-project/shepherd/agent/internal/deletedpods"
	"github.com/shepherd-project/shepherd/agent/internal/nodestatus"
	"github.com/shepherd-project/shepherd/agent/internal/selftest"
	"github.com/shepherd-project/shepherd/agent/runtime"
	"github.com/shepherd-project/shepherd/agent/upstream/events"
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

// LocalVolumes measures persistent volumes; see localvolume.Manager.
type LocalVolumes interface {
	Any() bool
	Oversize(ctx context.Context) map[types.NamespacedName]localvolume.Excess
}

// DeletedVolumes is deletedvolumes.Reclaimer.
type DeletedVolumes interface {
	Release(ctx context.Context, dir string, need tree.Usage) tree.Usage
}

// Config configures a Manager.
type Config struct {
	NodeName string
	DataDir  string
	// DiskSpace measures the file system of DataDir; see SpaceAt.
	DiskSpace func() (DiskSpace, error)
	// ImageDir and LocalVolumeDir may be on other file systems than DataDir.
	ImageDir, LocalVolumeDir string
	// HostMemory is hostmemory.Read for the cgroups of pods.
	HostMemory func() (hostmemory.Space, error)

	Pods           Pods
	Runtime        Runtime
	Volumes        Volumes
	LocalVolumes   LocalVolumes
	DeletedVolumes DeletedVolumes
	Deleted        *deletedpods.Store // may be nil
	// Remeasure is diskusage.Sampler.Remeasure. It may be nil.
	Remeasure func(claim types.NamespacedName)

	// Images may be nil, which turns image garbage collection off. The thresholds are those of agent.ImageConfig.
	Images                          *image.Store
	GCHighThreshold, GCLowThreshold int
	GCMinAge                        time.Duration
	// BoundPods returns all pods bound to this node, and whether they were ever listed.
	BoundPods   func() (map[types.UID]*corev1.Pod, bool)
	LayersInUse func() ([]string, error)

	Pressure *nodestatus.Pressure
	SelfTest *selftest.Checker
	Events   *events.Recorder
	// NodeStatus is kicked when the Node's conditions or images have changed.
	NodeStatus chan<- struct{}
	Logger     hclog.Logger
}

// Manager runs a monitor for each resource.
type Manager struct {
	cfg       Config
	logger    hclog.Logger
	evictions *prometheus.CounterVec
	claims    *claimMeter
}

// New returns a Manager.
func New(cfg Config) *Manager {
	return &Manager{cfg: cfg, logger: cfg.Logger.Named("pods"), evictions: newCounter(), claims: &claimMeter{volumes: cfg.LocalVolumes}}
}

// Run monitors the node until ctx ends.
func (m *Manager) Run(ctx context.Context) {
	g := loop.NewGroup(ctx, m.cfg.Logger)
	defer g.Wait()
	g.Every("disk", DiskInterval, nil, newDiskMonitor(m).check)
	g.Go("claim writers", newWriterGuard(m).run)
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
