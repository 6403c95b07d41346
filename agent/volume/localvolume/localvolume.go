// Package localvolume watches the PersistentVolumes on this node's disk, reports the state of their
// directories, and removes the data of deleted ones. It removes nothing else: data without a volume may have
// been retained, or the cluster may have been restored from an older backup.
package localvolume

import (
	"context"
	"encoding/json"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/upstream/apiclient"
	"github.com/shepherd-project/shepherd/agent/upstream/listwatch"
	"github.com/shepherd-project/shepherd/agent/volume"
	"github.com/shepherd-project/shepherd/api/volume/deletedvolume"
	"github.com/shepherd-project/shepherd/api/volume/replica"
	"github.com/shepherd-project/shepherd/api/wire"
)

const (
	// finalizerInUse keeps a volume until no claim has it.
	finalizerInUse = "kubernetes.io/pv-protection"
	// checkInterval is how soon a missing directory is noticed, and a failed removal is retried.
	checkInterval = 10 * time.Second
	// renewTimeout is how long servers that do not respond can delay the agent's stop.
	renewTimeout = 3 * time.Second
)

// Config configures a Manager.
type Config struct {
	NodeName string
	Client   *apiclient.Client
	Volumes  *volume.LocalStore
	// RunReflector is nodewatch.Watcher.RunReflector.
	RunReflector func(ctx context.Context, name string, r *listwatch.Reflector)
	// Changed are kicked after each change of the cache.
	Changed []chan<- struct{}
	Logger  hclog.Logger
}

// Manager caches and reclaims the node's local PersistentVolumes. It is safe for concurrent use.
type Manager struct {
	cfg    Config
	logger hclog.Logger
	kick   chan struct{}

	mu       sync.Mutex
	known    map[string]*corev1.PersistentVolume
	isListed bool
}

// New returns a Manager.
func New(cfg Config) *Manager {
	return &Manager{cfg: cfg, logger: cfg.Logger.Named("volume"), kick: make(chan struct{}, 1), known: map[string]*corev1.PersistentVolume{}}
}

// Run watches and reclaims volumes until ctx ends.
func (l *Manager) Run(ctx context.Context) {
	g := loop.NewGroup(ctx, l.cfg.Logger)
	defer g.Wait()
	g.Go("volume watch", func(ctx context.Context) { l.cfg.RunReflector(ctx, "volume watch", l.Reflector()) })
	// One loop does both, so that no directory is created after its removal.
	g.Every("local volumes", checkInterval, l.kick, func(ctx context.Context) {
		l.syncStates(ctx, l.cfg.Volumes.Sync)
		l.raiseQuotas()
		l.Reclaim(ctx)
		if err := l.cfg.Volumes.NoteUses(); err != nil {
			l.logger.Warn("cannot note which local volumes are in use", "error", err)
		}
	})
}

// Reflector returns a reflector that fills the cache.
func (l *Manager) Reflector() *listwatch.Reflector {
	here := func(o metav1.ListOptions) metav1.ListOptions {
		o.FieldSelector = "spec.nodeName=" + l.cfg.NodeName
		return o
	}
	return &listwatch.Reflector{
		List: func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
			return l.cfg.Client.Volumes().List(ctx, here(o))
		},
		Watch: func(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
			return l.cfg.Client.Volumes().Watch(ctx, here(o))
		},
		Replace: func(_ string, items []runtime.Object) error {
			known := map[string]*corev1.PersistentVolume{}
			for _, item := range items {
				if v, ok := item.(*corev1.PersistentVolume); ok {
					known[v.Name] = v
				}
			}
			l.mu.Lock()
			l.known = known
			l.isListed = true
			l.mu.Unlock()
			l.noteChange()
			return nil
		},
		Apply: func(kind watch.EventType, obj runtime.Object) error {
			if v, ok := obj.(*corev1.PersistentVolume); ok {
				l.mu.Lock()
				if l.known[v.Name] = v; kind == watch.Deleted {
					delete(l.known, v.Name)
				}
				l.mu.Unlock()
				l.noteChange()
			}
			return nil
		},
	}
}

func (l *Manager) noteChange() {
	loop.Kick(l.kick)
	for _, changed := range l.cfg.Changed {
		loop.Kick(changed)
	}
}

// All returns the cached volumes.
func (l *Manager) All() (volumes []*corev1.PersistentVolume) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, v := range l.known {
		volumes = append(volumes, v)
	}
	return volumes
}

// IsListed reports whether the cache has ever been filled.
func (l *Manager) IsListed() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.isListed
}

// Any reports whether the node has a volume.
func (l *Manager) Any() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.known) > 0
}

// Find returns a cached volume, or nil.
func (l *Manager) Find(name string) *corev1.PersistentVolume {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.known[name]
}

// Renew reports on the volumes a last time, after Run has returned. See volume.LocalStore.Renew.
func (l *Manager) Renew() {
	ctx, cancel := context.WithTimeout(context.Background(), renewTimeout)
	defer cancel()
	l.syncStates(ctx, l.cfg.Volumes.Renew)
	if ctx.Err() != nil {
		l.logger.Warn("cannot renew the records of the local volumes, because the servers have not responded in time")
	}
}

// syncStates covers the volumes that no pod is about to mount.
func (l *Manager) syncStates(ctx context.Context, report func(context.Context, *corev1.PersistentVolume) error) {
	for _, v := range l.All() {
		if ctx.Err() != nil {
			return
		}
		_, foreign := l.cfg.Volumes.Path(v)
		released := v.DeletionTimestamp != nil && !slices.Contains(v.Finalizers, finalizerInUse)
		converting := v.Annotations[replica.AnnotationConvert] != "" // any change would start its copy again
		if foreign != nil || released || converting {
			continue
		}
		err := report(ctx, v)
		if err != nil && ctx.Err() == nil && !apierrors.IsNotFound(err) {
			l.logger.Warn("cannot report the state of a volume", "volume", v.Name, "error", err)
		}
	}
}

// raiseQuotas follows the sizes of the volumes.
func (l *Manager) raiseQuotas() {
	for _, v := range l.All() {
		if _, foreign := l.cfg.Volumes.Path(v); foreign != nil {
			continue
		}
		if err := l.cfg.Volumes.Grow(v); err != nil {
			l.logger.Warn("cannot raise the quota of a volume to its size, retrying", "volume", v.Name, "error", err)
		}
	}
}

// Reclaim removes the data of deleted volumes that no claim has any more. It deletes the empty volumes of deleted claims.
func (l *Manager) Reclaim(ctx context.Context) {
	for _, v := range l.All() {
		if ctx.Err() != nil {
			return
		}
		if deletedvolume.Is(v) && l.cfg.Volumes.IsEmpty(v) {
			if err := l.cfg.Client.Objects().DeleteVolume(ctx, v); err != nil && ctx.Err() == nil {
				l.logger.Debug("cannot delete the empty volume of a deleted claim, retrying", "volume", v.Name, "error", err)
			}
		}
		if v.DeletionTimestamp == nil || v.Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimDelete ||
			slices.Contains(v.Finalizers, finalizerInUse) || !slices.Contains(v.Finalizers, wire.FinalizerLocalData) {
			continue
		}
		err := l.cfg.Volumes.Remove(ctx, v)
		if err == nil {
			err = l.removeFinalizer(ctx, v)
		}
		if err != nil && ctx.Err() == nil {
			l.logger.Warn("cannot remove the data of a deleted volume, retrying", "volume", v.Name, "error", err)
		}
	}
}

// removeFinalizer reports that the data is gone. If the volume has changed since, the next Reclaim
// starts over.
func (l *Manager) removeFinalizer(ctx context.Context, v *corev1.PersistentVolume) error {
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{
		"uid": v.UID, "resourceVersion": v.ResourceVersion,
		"finalizers": slices.DeleteFunc(slices.Clone(v.Finalizers), func(f string) bool { return f == wire.FinalizerLocalData }),
	}})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, apiclient.Timeout)
	defer cancel()
	_, err = l.cfg.Client.Volumes().Patch(ctx, v.Name, types.MergePatchType, patch, metav1.PatchOptions{})
	if apierrors.IsNotFound(err) { // the cache has not seen the deletion yet
		return nil
	}
	return err
}

// Claim is a claim whose volume is a directory of the agent.
type Claim struct {
	types.NamespacedName
	Dir  string
	Size int64
}

// Claims returns those of the bound volumes. It leaves out an administrator's own directories.
func (l *Manager) Claims() (claims []Claim) {
	for _, v := range l.All() {
		dir, foreign := l.cfg.Volumes.Path(v)
		if ref := v.Spec.ClaimRef; foreign == nil && ref != nil && v.Status.Phase == corev1.VolumeBound {
			claims = append(claims, Claim{types.NamespacedName{Namespace: ref.Namespace, Name: ref.Name}, dir, v.Spec.Capacity.Storage().Value()})
		}
	}
	return claims
}
