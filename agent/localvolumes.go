package agent

import (
	"context"
	"encoding/json"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/shepherd-project/shepherd/agent/listwatch"
	"github.com/shepherd-project/shepherd/agent/volume"
	"github.com/shepherd-project/shepherd/api/wire"
)

const (
	// finalizerInUse keeps a volume until no claim has it.
	finalizerInUse = "kubernetes.io/pv-protection"

	// featureVolumes tells the scheduler that pods with claims can come here.
	featureVolumes = "PersistentVolumes"

	// reclaimInterval is how soon it is tried again to remove data.
	reclaimInterval = 30 * time.Second
)

// localVolumes follows the PersistentVolumes that are on this node, and removes the data of
// those that are deleted. It acts on nothing else: data whose volume it does not find stays,
// for that volume may have been one to retain, or the cluster is an older copy of itself.
type localVolumes struct {
	client  *client
	volumes *volume.Manager
	logger  hclog.Logger
	kick    chan struct{}

	mu    sync.Mutex
	known map[string]*corev1.PersistentVolume // guarded by mu

	over  map[types.NamespacedName]int64 // of oversize
	again time.Time                      // not to be measured before
}

func newLocalVolumes(c *client, m *volume.Manager, logger hclog.Logger) *localVolumes {
	return &localVolumes{client: c, volumes: m, logger: logger, kick: make(chan struct{}, 1), known: map[string]*corev1.PersistentVolume{}}
}

func (l *localVolumes) follow(node string) *listwatch.Reflector {
	here := func(o metav1.ListOptions) metav1.ListOptions {
		o.FieldSelector = "spec.nodeName=" + node
		return o
	}
	return &listwatch.Reflector{
		List: func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
			return l.client.Volumes().List(ctx, here(o))
		},
		Watch: func(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
			return l.client.Volumes().Watch(ctx, here(o))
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
			l.mu.Unlock()
			kick(l.kick)
			return nil
		},
		Apply: func(kind watch.EventType, obj runtime.Object) error {
			if v, ok := obj.(*corev1.PersistentVolume); ok {
				l.mu.Lock()
				if l.known[v.Name] = v; kind == watch.Deleted {
					delete(l.known, v.Name)
				}
				l.mu.Unlock()
				kick(l.kick)
			}
			return nil
		},
	}
}

// all are the volumes on this node, as last heard of.
func (l *localVolumes) all() (volumes []*corev1.PersistentVolume) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, v := range l.known {
		volumes = append(volumes, v)
	}
	return volumes
}

// reclaim removes the data of deleted volumes that no claim has any more.
func (l *localVolumes) reclaim(ctx context.Context) {
	for _, v := range l.all() {
		if ctx.Err() != nil {
			return
		}
		if v.DeletionTimestamp == nil || v.Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimDelete ||
			slices.Contains(v.Finalizers, finalizerInUse) || !slices.Contains(v.Finalizers, wire.FinalizerLocalData) {
			continue
		}
		err := l.volumes.RemoveLocal(ctx, v)
		if err == nil {
			err = l.release(ctx, v)
		}
		if err != nil && ctx.Err() == nil {
			l.logger.Warn("cannot remove the data of a deleted volume, retrying", "volume", v.Name, "error", err)
		}
	}
}

// release tells the servers that the data is gone. If the volume has changed since, the next
// look begins anew.
func (l *localVolumes) release(ctx context.Context, v *corev1.PersistentVolume) error {
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{
		"uid": v.UID, "resourceVersion": v.ResourceVersion,
		"finalizers": slices.DeleteFunc(slices.Clone(v.Finalizers), func(f string) bool { return f == wire.FinalizerLocalData }),
	}})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	_, err = l.client.Volumes().Patch(ctx, v.Name, types.MergePatchType, patch, metav1.PatchOptions{})
	return err
}

// oversize is what volumes on this node take beyond their size, in bytes, by their claims. It
// happens where the file system has no project quotas. They are measured again after diskShare
// times as long as that took; disk watch alone calls this.
func (l *localVolumes) oversize(ctx context.Context) map[types.NamespacedName]int64 {
	began := time.Now()
	if began.Before(l.again) {
		return l.over
	}
	ctx, cancel := context.WithTimeout(ctx, diskPatience)
	defer cancel()
	l.over = map[types.NamespacedName]int64{}
	for _, v := range l.all() {
		// What was counted counts. An administrator's own directory is none of ours.
		used, err := l.volumes.LocalUsage(ctx, v)
		if err != nil {
			l.logger.Debug("volume usage is unknown or incomplete", "volume", v.Name, "error", err)
		}
		if more := used.Bytes - v.Spec.Capacity.Storage().Value(); more > 0 && v.Spec.ClaimRef != nil {
			l.over[types.NamespacedName{Namespace: v.Spec.ClaimRef.Namespace, Name: v.Spec.ClaimRef.Name}] = more
		}
	}
	l.again = time.Now().Add(diskShare * time.Since(began))
	return l.over
}
