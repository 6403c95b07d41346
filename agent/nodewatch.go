package agent

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/shepherd-project/shepherd/agent/listwatch"
	"github.com/shepherd-project/shepherd/agent/network"
	"github.com/shepherd-project/shepherd/agent/network/pulse"
	"github.com/shepherd-project/shepherd/api/wire"
)

// routeInterval is how often the routes are compared with the kernel's.
const routeInterval = 30 * time.Second

// nodeWatch follows all Nodes: they say how other nodes' pods are reached, and
// which addresses this node's pods have.
type nodeWatch struct {
	name      string
	boot      string // of this machine
	network   *network.Manager
	filter    *packetFilter
	signs     *pulse.Watch
	revisions *revisions
	logger    hclog.Logger
	report    chan struct{} // kicked when this Node's status needs a look
	pods      chan struct{} // kicked when the node got its addresses
	kick      chan struct{} // feeds routes

	mu         sync.Mutex
	nodes      map[string]*corev1.Node
	seen       bool // a list has arrived
	configured string
	unreached  string            // why pods of other nodes are not reached, as last said; of apply alone
	accepted   string            // the size of this machine that an administrator has accepted
	labels     map[string]string // of this Node, as last seen
}

func newNodeWatch(name, boot string, net *network.Manager, filter *packetFilter, signs *pulse.Watch, rev *revisions, logger hclog.Logger) *nodeWatch {
	return &nodeWatch{name: name, boot: boot, network: net, filter: filter, signs: signs, revisions: rev, logger: logger, nodes: map[string]*corev1.Node{},
		report: make(chan struct{}, 1), pods: make(chan struct{}, 1), kick: make(chan struct{}, 1)}
}

// count is how many nodes the cluster has, as far as is known.
func (w *nodeWatch) count() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.nodes)
}

// networks are the ranges of all pods, in order.
func (w *nodeWatch) networks() []netip.Prefix {
	w.mu.Lock()
	defer w.mu.Unlock()
	var list []netip.Prefix
	for _, node := range w.nodes {
		if p, err := netip.ParsePrefix(node.Spec.PodCIDR); err == nil {
			list = append(list, p.Masked())
		}
	}
	slices.SortFunc(list, netip.Prefix.Compare)
	return list
}

func (w *nodeWatch) follow(client nodeClient) *listwatch.Reflector {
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
			w.nodes, w.seen = nodes, true
			w.mu.Unlock()
			w.changed()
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
			w.changed()
			return nil
		},
	}
}

// changed looks at this machine's own Node and wakes whom it concerns.
func (w *nodeWatch) changed() {
	w.mu.Lock()
	own := w.nodes[w.name]
	resized := own != nil && own.Annotations[wire.AnnotationAcceptedCapacity] != w.accepted
	relabeled := own != nil && !maps.Equal(own.Labels, w.labels)
	if relabeled {
		w.labels = own.Labels
	}
	if resized {
		w.accepted = own.Annotations[wire.AnnotationAcceptedCapacity]
	}
	w.mu.Unlock()
	kick(w.kick)
	if own == nil || !nodeReady(own) || resized || relabeled || own.Status.NodeInfo.BootID != w.boot {
		kick(w.report) // somebody has removed it, thought it dead, accepted its size, labeled it, or wants to be it
	}
	if own != nil {
		if epoch, err := strconv.ParseUint(own.Annotations[wire.AnnotationRestoreEpoch], 10, 64); err == nil {
			w.revisions.confirm(epoch)
		}
	}
}

func nodeReady(node *corev1.Node) bool {
	for _, c := range node.Status.Conditions {
		if c.Type == corev1.NodeReady {
			return c.Status == corev1.ConditionTrue
		}
	}
	return false
}

// apply brings the node's addresses and routes in line with what is known.
func (w *nodeWatch) apply(ctx context.Context) {
	w.mu.Lock()
	seen := w.seen
	var routes []network.NodeRoute
	others := map[netip.Addr]string{}
	var own string
	for _, node := range slices.SortedFunc(maps.Values(w.nodes), olderNode) {
		if node.Name == w.name {
			own = node.Spec.PodCIDR
			continue
		}
		if r, ok := nodeRoute(node); ok {
			routes = append(routes, r)
			others[r.NodeIP] = node.Name
		}
	}
	w.mu.Unlock()
	if !seen {
		return // an empty list is not the same as no list
	}
	w.signs.Set(others)
	fresh := w.configure(own)
	offered := w.network.TunnelOffer()
	w.sayRoutes(ctx, w.network.SyncRoutes(ctx, routes))
	if w.network.TunnelOffer() != offered {
		kick(w.report)
	}
	w.filter.look(ctx)
	if fresh {
		kick(w.pods)
	}
}

// olderNode sorts by age: what two nodes claim is the older one's.
func olderNode(a, b *corev1.Node) int {
	return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), cmp.Compare(a.Name, b.Name))
}

// sayRoutes tells of the same problem once.
func (w *nodeWatch) sayRoutes(ctx context.Context, err error) {
	problem := ""
	if err != nil {
		problem = err.Error()
	}
	if err != nil && problem != w.unreached && ctx.Err() == nil {
		w.logger.Warn("pods of other nodes cannot be reached", "error", err)
	}
	w.unreached = problem
}

// configure reports whether the node has got its range just now.
func (w *nodeWatch) configure(cidr string) bool {
	w.mu.Lock()
	done := cidr == "" || cidr == w.configured
	w.mu.Unlock()
	if done {
		return false
	}
	prefix, err := netip.ParsePrefix(cidr)
	if err == nil {
		err = w.network.Configure(prefix)
	}
	if err != nil {
		w.logger.Error("pod addresses", "range", cidr, "error", err)
		return false
	}
	w.logger.Info("pod CIDR configured", "range", cidr)
	w.mu.Lock()
	w.configured = cidr
	w.mu.Unlock()
	return true
}

// nodeRoute says how another node's pods are reached.
func nodeRoute(node *corev1.Node) (network.NodeRoute, bool) {
	prefix, err := netip.ParsePrefix(node.Spec.PodCIDR)
	if err != nil {
		return network.NodeRoute{}, false
	}
	for _, a := range node.Status.Addresses {
		if ip, err := netip.ParseAddr(a.Address); err == nil && a.Type == corev1.NodeInternalIP && ip.Is4() {
			return network.NodeRoute{PodCIDR: prefix, NodeIP: ip, Name: node.Name, Tunnel: node.Annotations[wire.AnnotationTunnel],
				Probes: slices.Contains(node.Status.DeclaredFeatures, featureProbes), Down: !nodeReady(node)}, true
		}
	}
	return network.NodeRoute{}, false
}
