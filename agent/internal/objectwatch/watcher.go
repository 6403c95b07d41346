// Package objectwatch tells pods when a Secret or ConfigMap of their volumes has changed.
//
// A node may read only the objects that its pods use, so each object has a watch of its own. A watch
// carries no data to the pods: they read the object again, as they do once a minute without one. So a volume
// is updated in only one way, which also covers the objects beyond the limit of watches.
package objectwatch

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/upstream/apiclient"
	"github.com/shepherd-project/shepherd/agent/upstream/listwatch"
)

const (
	// Watches cost the servers memory, and must leave room for those of pods and Services.
	maxPerNode    = 256
	maxPerCluster = 4096
	// minInterval is the shortest time between two notifications about one object.
	minInterval = time.Second
	// replaceTime is how long a deletion is held back: the object may be about to be created again.
	replaceTime = 5 * time.Second
)

// Config configures a Watcher.
type Config struct {
	// Pods returns the pods whose volumes are kept up to date, by UID. It is polled every Interval.
	Pods     func() map[string]*corev1.Pod
	Interval time.Duration
	// Nodes is nodewatch.Watcher.List.
	Nodes func() (nodes []*corev1.Node, synced bool)
	// Source is apiclient.Client.ObjectSource.
	Source       func(resource, namespace, name string) apiclient.Source
	RunReflector func(ctx context.Context, name string, r *listwatch.Reflector)
	// OnChange must not block. A read that begins after seen has the change.
	OnChange func(podUID string, seen time.Time)
	Logger   hclog.Logger
}

// Watcher keeps the watches. It is for one goroutine.
type Watcher struct {
	cfg       Config
	watches   map[ref]context.CancelFunc
	immutable sync.Map // refs of objects that need no watch
	wg        sync.WaitGroup
	overLimit bool // that was logged
}

// New returns a Watcher.
func New(cfg Config) *Watcher { return &Watcher{cfg: cfg, watches: map[ref]context.CancelFunc{}} }

// Run watches until ctx ends.
func (w *Watcher) Run(ctx context.Context) {
	defer w.wg.Wait()
	loop.Every(ctx, w.cfg.Logger, "object watches", w.cfg.Interval, nil, w.sync)
}

func (w *Watcher) sync(ctx context.Context) {
	nodes, synced := w.cfg.Nodes()
	if !synced { // the limit is not known
		return
	}
	mounted := users(w.cfg.Pods())
	for r := range w.immutable.Range {
		if mounted[r.(ref)] == nil {
			w.immutable.Delete(r)
		}
		delete(mounted, r.(ref))
	}
	wanted, limit := inTurns(slices.Collect(maps.Keys(mounted))), min(maxPerNode, maxPerCluster/max(len(nodes), 1))
	chosen := wanted[:min(len(wanted), limit)]
	for r, stop := range w.watches {
		if !slices.Contains(chosen, r) {
			stop()
			delete(w.watches, r)
		}
	}
	for _, r := range chosen {
		if w.watches[r] == nil {
			watchCtx, stop := context.WithCancel(ctx)
			w.watches[r] = stop
			w.watch(watchCtx, r)
		}
	}
	if len(wanted) > limit && !w.overLimit {
		w.cfg.Logger.Warn("pods mount more Secrets and ConfigMaps than this node may watch; the others are refreshed once a minute",
			"mounted", len(wanted), "limit", limit)
	}
	w.overLimit = len(wanted) > limit
}

// watch follows one object in the background. Its first list counts as a change, since pods may
// have read the object before.
func (w *Watcher) watch(ctx context.Context, r ref) {
	changed := make(chan struct{}, 1)
	version := "unknown" // "" while the object does not exist
	observe := func(obj runtime.Object) {
		if isImmutable(obj) {
			w.immutable.Store(r, true)
		}
		before := version
		if version = ""; obj != nil {
			version = obj.(metav1.Object).GetResourceVersion()
		}
		if version != before && obj == nil {
			time.AfterFunc(replaceTime, func() { loop.Kick(changed) })
		} else if version != before {
			loop.Kick(changed)
		}
	}
	source := w.cfg.Source(r.resource, r.namespace, r.name)
	reflector := &listwatch.Reflector{
		List: source.List, Watch: source.Watch,
		Replace: func(_ string, items []runtime.Object) error {
			observe(append(items, nil)[0])
			return nil
		},
		Apply: func(kind watch.EventType, obj runtime.Object) error {
			if kind == watch.Deleted {
				obj = nil
			}
			observe(obj)
			return nil
		},
	}
	w.wg.Go(func() { w.cfg.RunReflector(ctx, "watch of "+r.String(), reflector) })
	w.wg.Go(func() { w.notify(ctx, r, changed) })
}

func (w *Watcher) notify(ctx context.Context, r ref, changed <-chan struct{}) {
	for {
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
		seen := time.Now()
		for _, uid := range users(w.cfg.Pods())[r] {
			w.cfg.OnChange(uid, seen)
		}
		loop.Sleep(ctx, minInterval)
	}
}
