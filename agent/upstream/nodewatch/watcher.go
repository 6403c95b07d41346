// Package nodewatch caches all Nodes, and reacts to changes of the agent's own.
package nodewatch

import (
	"context"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/upstream"
	"github.com/shepherd-project/shepherd/agent/upstream/apiclient"
	"github.com/shepherd-project/shepherd/agent/upstream/listwatch"
	"github.com/shepherd-project/shepherd/api/wire"
)

// relistLimit is the longest backoff between two attempts at a list.
const relistLimit = 5 * time.Second

// Config configures a Watcher.
type Config struct {
	NodeName string
	BootID   string
	Client   *apiclient.Client
	// Changed is kicked after a change of any Node, and NodeStatus when the own Node needs a sync.
	Changed, NodeStatus chan<- struct{}
	// ConfirmRestore gets the restore epoch that an administrator has confirmed on the own Node.
	ConfirmRestore func(epoch uint64)
	// Server returns the server that requests go to now. It may be nil if FollowServer is not called.
	Server func() string
	Logger hclog.Logger
}

// Watcher is a cache of all Nodes. It is safe for concurrent use. The Nodes that it returns are read-only.
type Watcher struct {
	cfg    Config
	marked chan struct{}

	mu       sync.Mutex
	nodes    map[string]*corev1.Node
	synced   bool                // a list has arrived
	accepted string              // the own Node's accepted capacity, as last seen
	capacity corev1.ResourceList // its status.capacity, to which an administrator may add
	labels   map[string]string   // of the own Node, as last seen
	ip       string              // its wire.AnnotationNodeIP, as last seen
	families int                 // the number of its pod CIDRs, as last seen
	mark     *string             // its wire.AnnotationIngressNode; nil until it was seen
	watches  map[*listwatch.Reflector]openWatch
	reopened time.Time // by FollowServer
}

// New returns an empty Watcher.
func New(cfg Config) *Watcher {
	return &Watcher{cfg: cfg, marked: make(chan struct{}, 1), nodes: map[string]*corev1.Node{}, watches: map[*listwatch.Reflector]openWatch{}}
}

// Run watches Nodes until ctx ends.
func (w *Watcher) Run(ctx context.Context) {
	w.RunReflector(ctx, "node watch", w.reflector(w.cfg.Client.Nodes()))
}

// RunReflector runs any of the agent's reflectors until ctx ends.
func (w *Watcher) RunReflector(ctx context.Context, name string, r *listwatch.Reflector) {
	defer w.trackWatches(r)()
	KeepWatching(ctx, w.cfg.Logger, name, w.Count, r.Run)
}

// KeepWatching repeats a reflector's run until ctx ends. A watch that ended cleanly is
// reopened soon. A broken one waits longer, with a jitter that grows with the number of nodes,
// because all agents of a dead server lose their watches at once.
func KeepWatching(ctx context.Context, logger hclog.Logger, name string, nodes func() int, run func(context.Context) error) {
	loop.Retry(ctx, logger, name, relistLimit, func(ctx context.Context) error {
		for {
			if err := run(ctx); !errors.Is(err, listwatch.ErrEnded) {
				loop.Sleep(ctx, upstream.Spread(nodes()))
				return err
			}
			loop.Sleep(ctx, upstream.Rewatch(nodes()))
		}
	})
}

// Own returns the agent's Node, or nil.
func (w *Watcher) Own() *corev1.Node {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.nodes[w.cfg.NodeName]
}

// IPsOf returns the IPs at which other machines reach a node, if it is known.
func (w *Watcher) IPsOf(name string) (ips []netip.Addr) {
	w.mu.Lock()
	node := w.nodes[name]
	w.mu.Unlock()
	if node == nil {
		return nil
	}
	for _, a := range wire.AddressesOf(node) {
		if ip, err := netip.ParseAddr(a.Address); err == nil && a.Type == corev1.NodeInternalIP {
			ips = append(ips, ip)
		}
	}
	return ips
}

// IngressMarkChanged wakes its one receiver when the own Node is first seen, and after each change of
// its wire.AnnotationIngressNode.
func (w *Watcher) IngressMarkChanged() <-chan struct{} { return w.marked }

// List returns all Nodes, and whether they were ever listed.
func (w *Watcher) List() (nodes []*corev1.Node, synced bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Collect(maps.Values(w.nodes)), w.synced
}

// Count is how many nodes the cluster has, as far as is known.
func (w *Watcher) Count() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.nodes)
}

// PodCIDRs returns the pod CIDRs of all nodes, sorted.
func (w *Watcher) PodCIDRs() []netip.Prefix {
	w.mu.Lock()
	defer w.mu.Unlock()
	var list []netip.Prefix
	for _, node := range w.nodes {
		for _, cidr := range append([]string{node.Spec.PodCIDR}, node.Spec.PodCIDRs...) {
			if p, err := netip.ParsePrefix(cidr); err == nil {
				list = append(list, p.Masked())
			}
		}
	}
	slices.SortFunc(list, netip.Prefix.Compare)
	return slices.Compact(list)
}

func (w *Watcher) reflector(client apiclient.NodeClient) *listwatch.Reflector {
	return &listwatch.Reflector{
		List:  func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) { return client.List(ctx, o) },
		Watch: func(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) { return client.Watch(ctx, o) },
		Replace: func(_ string, items []runtime.Object) error {
			nodes := map[string]*corev1.Node{}
			for _, item := range items {
				if node, ok := item.(*corev1.Node); ok {
					nodes[node.Name] = node
				}
			}
			w.mu.Lock()
			w.nodes, w.synced = nodes, true
			w.mu.Unlock()
			w.notify()
			return nil
		},
		Apply: func(kind watch.EventType, obj runtime.Object) error {
			node, ok := obj.(*corev1.Node)
			if !ok {
				return nil
			}
			w.mu.Lock()
			if kind == watch.Deleted {
				delete(w.nodes, node.Name)
			} else {
				w.nodes[node.Name] = node
			}
			w.mu.Unlock()
			w.notify()
			return nil
		},
	}
}

// notify wakes the components that a change concerns.
func (w *Watcher) notify() {
	w.mu.Lock()
	own := w.nodes[w.cfg.NodeName]
	resized := own != nil && (own.Annotations[wire.AnnotationAcceptedCapacity] != w.accepted || !maps.EqualFunc(own.Status.Capacity, w.capacity, resource.Quantity.Equal))
	relabeled := own != nil && !maps.Equal(own.Labels, w.labels)
	if relabeled {
		w.labels = own.Labels
	}
	readdressed := own != nil && (own.Annotations[wire.AnnotationNodeIP] != w.ip || len(own.Spec.PodCIDRs) != w.families)
	if readdressed {
		w.ip, w.families = own.Annotations[wire.AnnotationNodeIP], len(own.Spec.PodCIDRs)
	}
	if resized {
		w.accepted, w.capacity = own.Annotations[wire.AnnotationAcceptedCapacity], own.Status.Capacity
	}
	if own != nil && (w.mark == nil || *w.mark != own.Annotations[wire.AnnotationIngressNode]) {
		w.mark = new(own.Annotations[wire.AnnotationIngressNode])
		loop.Kick(w.marked)
	}
	w.mu.Unlock()
	loop.Kick(w.cfg.Changed)
	if own == nil || !wire.NodeReady(own) || resized || relabeled || readdressed || own.Status.NodeInfo.BootID != w.cfg.BootID {
		loop.Kick(w.cfg.NodeStatus) // it was deleted, marked NotReady or edited, or another boot claims it
	}
	if own != nil {
		if epoch, err := strconv.ParseUint(own.Annotations[wire.AnnotationRestoreEpoch], 10, 64); err == nil {
			w.cfg.ConfirmRestore(epoch)
		}
	}
}

// RollbackConfirmation returns the own Node's wire.AnnotationRollback.
func (w *Watcher) RollbackConfirmation() string {
	if own := w.Own(); own != nil {
		return own.Annotations[wire.AnnotationRollback]
	}
	return ""
}
