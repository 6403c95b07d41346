// Package datareport finds out which emptyDir and hostPath volumes of a pod have data. Package poddata says which
// volumes need a report, and resource.Ties what follows from it.
//
// An emptyDir has data from its first regular file on. What init containers have written does not count, until it
// changes: a fingerprint of those files is taken before the first container starts, and kept beside the volume.
// inotify makes the report prompt. A periodic scan finds what inotify misses, such as a write through a mapping.
// Whatever cannot be read counts as data.
package datareport

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/poddata"
)

const (
	// maxReports limits the conditions of one pod. Its further volumes count as data.
	maxReports = 16

	// The next scan waits for a multiple of the time that the last one took. So a pod that keeps creating
	// directories costs 5% of a core, and an idle one 0.1%.
	pauseAfterChange = 20
	pauseWhenIdle    = 1000
	minPause         = 20 * time.Millisecond
	maxPause         = time.Minute
)

// Paths says where volumes are; see volume.Manager.
type Paths interface {
	Path(pod *corev1.Pod, v *corev1.Volume) string
	NotePath(pod *corev1.Pod, v *corev1.Volume) string
}

// Config is the same for all pods.
type Config struct {
	Paths      Paths
	KubeletDir string
	// Stat is for host paths, which may hang. Nil means os.Stat.
	Stat func(ctx context.Context, path string) (fs.FileInfo, error)
	// Notifier may be nil. Then only the periodic scans find data.
	Notifier *Notifier
	Logger   hclog.Logger
}

// Pod watches the volumes of one pod. It belongs to that pod's worker. A nil Pod reports nothing.
type Pod struct {
	cfg     *Config
	wake    func()
	changed atomic.Bool // since the last scan

	hasData      map[string]bool        // by volume
	initial      map[string]fingerprint // of what init containers have written, by volume
	initializing bool                   // init containers are running, and no container has started since
	scannedAt    time.Time
	scanTime     time.Duration
	incomplete   bool // the last scan has missed a volume, as one that is not made yet
	warned       bool // that a watch has failed
}

// New returns the watcher of a pod. wake asks for a call of Check.
func New(cfg *Config, wake func()) *Pod {
	return &Pod{cfg: cfg, wake: wake, hasData: map[string]bool{}, initial: map[string]fingerprint{}}
}

// HasData returns what is known of each volume.
func (p *Pod) HasData() map[string]bool {
	if p == nil || len(p.hasData) == 0 {
		return nil
	}
	return maps.Clone(p.hasData)
}

// Check looks at the pod's volumes. It returns when it wants the next call, or 0 if the periodic one will do.
func (p *Pod) Check(ctx context.Context, pod *corev1.Pod) time.Duration {
	if p == nil || p.initializing {
		return 0
	}
	idle := time.Since(p.scannedAt)
	if p.changed.Load() {
		if left := max(p.scanTime*pauseAfterChange, minPause) - idle; left > 0 {
			return left
		}
	} else if !p.incomplete && idle < min(p.scanTime*pauseWhenIdle, maxPause) {
		return 0
	}
	p.scanAll(ctx, pod)
	return 0
}

// BeforeStart must come before each start of a container.
func (p *Pod) BeforeStart(ctx context.Context, pod *corev1.Pod, c *corev1.Container) {
	if p == nil {
		return
	}
	isThis := func(other corev1.Container) bool { return other.Name == c.Name }
	isInit := slices.ContainsFunc(pod.Spec.InitContainers, isThis) && !wire.IsSidecar(c)
	switch {
	case isInit && !p.initializing:
		p.scanAll(ctx, pod) // after a reboot, the volumes may have what the containers wrote last
		p.initializing = ctx.Err() == nil
	case p.initializing && slices.ContainsFunc(pod.Spec.Containers, isThis):
		p.scanAll(ctx, pod)
		p.initializing = false
	}
}

func (p *Pod) scanAll(ctx context.Context, pod *corev1.Pod) {
	began := time.Now()
	p.changed.Store(false)
	p.incomplete = false
	for _, v := range watched(pod) {
		hasData, known := p.hasData[v.Name]
		switch {
		case hasData:
		case poddata.Reported(&pod.Status, v.Name) == corev1.ConditionTrue:
			p.hasData[v.Name] = true
		case v.EmptyDir != nil:
			p.scanEmptyDir(ctx, pod, v)
		case !known:
			p.checkHostPath(ctx, pod, v)
		}
	}
	p.scannedAt, p.scanTime = time.Now(), time.Since(began)
}

func (p *Pod) scanEmptyDir(ctx context.Context, pod *corev1.Pod, v *corev1.Volume) {
	warn := func(message string, err error) {
		p.cfg.Logger.Warn(message, "pod", pod.Namespace+"/"+pod.Name, "volume", v.Name, "error", err)
	}
	sum, err := scan(ctx, p.cfg.Paths.Path(pod, v), func(dir *os.File) {
		if err := p.watch(dir); err != nil && !p.warned {
			p.warned = true
			warn("cannot watch an emptyDir, so its first file is noticed late", err)
		}
	})
	if ctx.Err() != nil || errors.Is(err, fs.ErrNotExist) {
		p.incomplete = true
		return
	}
	if err != nil {
		if !errors.Is(err, errTooLarge) {
			warn("cannot read an emptyDir, so it counts as data", err)
		}
		p.hasData[v.Name] = true
		return
	}
	note := p.cfg.Paths.NotePath(pod, v)
	if _, loaded := p.initial[v.Name]; !loaded {
		if p.initial[v.Name], err = loadFingerprint(note); err != nil {
			warn("cannot tell which files init containers have written, so all count as data", err)
		}
	}
	if p.initializing && sum != p.initial[v.Name] {
		p.initial[v.Name] = sum
		if err := sum.save(note); err != nil {
			warn("cannot note the files of init containers, so the next agent counts them as data", err)
		}
	}
	p.hasData[v.Name] = sum != 0 && sum != p.initial[v.Name]
}

func (p *Pod) watch(dir *os.File) error {
	if p.cfg.Notifier == nil {
		return nil
	}
	return p.cfg.Notifier.once(dir, func() {
		p.changed.Store(true)
		p.wake()
	})
}

// checkHostPath is for one without a type. A path that cannot be read gets no report. The pod's events say why.
func (p *Pod) checkHostPath(ctx context.Context, pod *corev1.Pod, v *corev1.Volume) {
	path := p.cfg.Paths.Path(pod, v)
	stat := p.cfg.Stat
	if stat == nil {
		stat = func(_ context.Context, path string) (fs.FileInfo, error) { return os.Stat(path) }
	}
	info, err := stat(ctx, path)
	if err != nil {
		p.incomplete = true
		return
	}
	switch mode := info.Mode(); {
	case mode&(fs.ModeSocket|fs.ModeNamedPipe|fs.ModeCharDevice) != 0:
		p.hasData[v.Name] = false
	case mode&fs.ModeDevice != 0:
		p.hasData[v.Name] = true
	default:
		inKubeletDir := p.cfg.KubeletDir != "" && poddata.Below(path, p.cfg.KubeletDir)
		p.hasData[v.Name] = !inKubeletDir && !poddata.Below(path, "/dev")
	}
}

// watched returns the volumes whose report can change what happens to the pod. Only replicas get copies, and a
// DaemonSet's pod or one without a controller gets no successor on another node.
func watched(pod *corev1.Pod) (volumes []*corev1.Volume) {
	owner := metav1.GetControllerOfNoCopy(pod)
	if owner == nil || owner.Kind == "DaemonSet" {
		return nil
	}
	isReplica := owner.Kind == "ReplicaSet" || owner.Kind == "ReplicationController"
	for i := range pod.Spec.Volumes {
		v := &pod.Spec.Volumes[i]
		unclearPath := v.HostPath != nil && ptr.Deref(v.HostPath.Type, "") == "" && poddata.KindOf(v.HostPath) == poddata.Data
		if unclearPath || (isReplica && poddata.MayHoldData(&pod.Spec, v)) {
			volumes = append(volumes, v)
		}
	}
	return volumes[:min(len(volumes), maxReports)]
}
