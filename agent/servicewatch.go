package agent

import (
	"context"
	"maps"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/shepherd-project/shepherd/agent/listwatch"
	"github.com/shepherd-project/shepherd/agent/network/policy"
	"github.com/shepherd-project/shepherd/agent/network/service"
)

const (
	// servicePage is how many objects are in memory at once while all are listed.
	servicePage = 500
	// rangeInterval is how often the range of Services' addresses is asked for.
	rangeInterval = 10 * time.Minute
	// pathServiceRange is the object that says it.
	pathServiceRange = "/apis/networking.k8s.io/v1/servicecidrs/kubernetes"
)

// serviceWatch follows Services and EndpointSlices, of which it keeps what the
// node's packet filter and its DNS need. It implements network.Services and
// nameSource.
type serviceWatch struct {
	client    *client
	transport http.RoundTripper
	// external allows external addresses.
	external bool
	policies *policyWatch // takes the slices that are for policies
	logger   hclog.Logger
	changed  chan struct{}
	renamed  chan struct{} // kicked when names change
	// node holds the load balancers' addresses that are given to it in addresses, and
	// tells of trouble with them in events.
	node      string
	addresses addressKeeper
	events    *recorder

	mu       sync.Mutex
	state    *service.State
	version  uint64 // of state
	services bool   // listed
	slices   bool
	asked    bool // for the range
	within   netip.Prefix
	known    chan struct{} // closed when all Services were listed
	lost     map[string]bool
	dead     map[service.Target]bool
	holding  map[netip.Addr][]corev1.ObjectReference // Services by the addresses that this node should have
}

func newServiceWatch(c *client, transport http.RoundTripper, external bool, logger hclog.Logger) *serviceWatch {
	return &serviceWatch{client: c, transport: transport, external: external, logger: logger, changed: make(chan struct{}, 1),
		renamed: make(chan struct{}, 1),
		state:   service.NewState(), version: 1, known: make(chan struct{}), dead: map[service.Target]bool{}}
}

// Plan implements network.Services.
func (w *serviceWatch) Plan(node *service.Node, since uint64) (*service.Plan, uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.services || !w.slices || !w.asked {
		return nil, 0 // an empty list is not the same as no list
	}
	if since == w.version {
		return nil, since
	}
	node.Lost, node.Dead = w.lost, w.dead
	return service.Make(w.state, node), w.version
}

// owners says whose the node's fronts are.
func (w *serviceWatch) owners(node *service.Node) map[service.Front]service.Owner {
	w.mu.Lock()
	defer w.mu.Unlock()
	return service.NewGuide(w.state, node).Owners
}

// Names implements nameSource.
func (w *serviceWatch) Names(since uint64) (*service.Names, uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.services || !w.slices {
		return nil, 0 // an empty list is not the same as no list
	}
	if since == w.state.Named() {
		return nil, since
	}
	return w.state.Names(), w.state.Named()
}

// Range implements network.Services.
func (w *serviceWatch) Range() netip.Prefix {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.within
}

// variables tell a container of a namespace where Services are. They wait for the
// first list of Services.
func (w *serviceWatch) variables(ctx context.Context, namespace string, links bool) ([]service.Variable, error) {
	select {
	case <-w.known:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.state.Variables(namespace, links), nil
}

// setLost takes the names of nodes that do not answer. Their endpoints get new
// connections only where there are no others.
func (w *serviceWatch) setLost(nodes map[string]bool) {
	if len(nodes) > 0 {
		w.logger.Warn("nodes do not respond to pings: new connections to Services avoid them", "nodes", slices.Sorted(maps.Keys(nodes)))
	} else {
		w.logger.Info("all nodes respond again")
	}
	w.change(func() { w.lost = nodes })
}

// setServer says whether a server of the cluster answers. It is an endpoint of
// Service default/kubernetes, and its agents are the first to know.
func (w *serviceWatch) setServer(address string, answers bool) {
	a, err := netip.ParseAddrPort(address)
	if err != nil || !a.Addr().Is4() {
		return // an endpoint has no name
	}
	t := service.Target{IP: a.Addr().As4(), Port: a.Port()}
	w.mu.Lock()
	same := w.dead[t] == !answers
	w.mu.Unlock()
	if same {
		return
	}
	w.change(func() {
		if answers {
			delete(w.dead, t)
		} else {
			w.dead[t] = true
		}
	})
}

// change lets fn change what is known, and wakes who follows it.
func (w *serviceWatch) change(fn func()) {
	w.mu.Lock()
	named := w.state.Named()
	fn()
	w.version++
	renamed := w.state.Named() != named
	w.mu.Unlock()
	kick(w.changed)
	if renamed {
		kick(w.renamed)
	}
}

// followRange asks now and then, and soon again while nobody says.
func (w *serviceWatch) followRange(ctx context.Context) {
	again := retry{base: time.Second, limit: rangeInterval}
	for ctx.Err() == nil {
		wait := rangeInterval
		if w.learnRange(ctx) {
			again.reset()
		} else {
			wait = again.next()
		}
		pause(ctx, wait)
	}
}

// learnRange asks where the addresses of Services are, and reports whether it was told.
// Older servers do not say.
func (w *serviceWatch) learnRange(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	var cidr struct {
		Spec struct {
			CIDRs []netip.Prefix `json:"cidrs"`
		} `json:"spec"`
	}
	var within netip.Prefix
	if err := call(ctx, w.transport, http.MethodGet, pathServiceRange, nil, &cidr); err == nil {
		for _, p := range cidr.Spec.CIDRs {
			if p.Addr().Is4() {
				within = p.Masked()
			}
		}
	}
	w.mu.Lock()
	same := w.asked && (within == w.within || !within.IsValid())
	w.mu.Unlock()
	if !same {
		w.change(func() { w.within, w.asked = within, true })
	}
	return within.IsValid()
}

func (w *serviceWatch) followServices() *listwatch.Reflector {
	client := w.client.Services()
	var fresh *service.State // what was listed last
	var held *heldAddresses
	return &listwatch.Reflector{
		List: func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
			fresh, held = service.NewState(), newHeldAddresses(w.node)
			for o.Limit = servicePage; ; {
				page, err := client.List(ctx, o)
				if err != nil {
					return nil, err
				}
				for i := range page.Items {
					s := &page.Items[i]
					held.set(s, false)
					fresh.SetService(service.NameOf(s), service.Reduce(s, w.external))
				}
				if o.Continue = page.Continue; o.Continue == "" {
					return &corev1.ServiceList{ListMeta: page.ListMeta}, nil
				}
			}
		},
		Watch: func(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) { return client.Watch(ctx, o) },
		Replace: func(string, []runtime.Object) error {
			w.change(func() {
				w.state.TakeServices(fresh)
				if !w.services {
					w.services = true
					close(w.known)
				}
			})
			w.hold(held)
			return nil
		},
		Apply: func(kind watch.EventType, obj runtime.Object) error {
			if s, ok := obj.(*corev1.Service); ok {
				var reduced *service.Service
				if kind != watch.Deleted {
					reduced = service.Reduce(s, w.external)
				}
				w.change(func() { w.state.SetService(service.NameOf(s), reduced) })
				if held.set(s, kind == watch.Deleted) {
					w.hold(held)
				}
			}
			return nil
		},
	}
}

// hasSlice says whether a slice is a Service's. The peers of policies are in others, whose
// changes must not have all Services planned anew.
func (w *serviceWatch) hasSlice(name service.Name) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.state.HasSlice(name)
}

func (w *serviceWatch) followSlices() *listwatch.Reflector {
	client := w.client.EndpointSlices()
	var fresh *service.State
	var peers *policy.State
	return &listwatch.Reflector{
		List: func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
			fresh, peers = service.NewState(), policy.NewState()
			for o.Limit = servicePage; ; {
				page, err := client.List(ctx, o)
				if err != nil {
					return nil, err
				}
				for i := range page.Items {
					s := &page.Items[i]
					fresh.SetSlice(service.NameOf(s), service.ReduceSlice(s))
					peers.SetPeers(service.NameOf(s), policy.ReducePeers(s))
				}
				if o.Continue = page.Continue; o.Continue == "" {
					return &discoveryv1.EndpointSliceList{ListMeta: page.ListMeta}, nil
				}
			}
		},
		Watch: func(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) { return client.Watch(ctx, o) },
		Replace: func(string, []runtime.Object) error {
			w.change(func() { w.state.TakeSlices(fresh); w.slices = true })
			w.policies.takePeers(peers)
			return nil
		},
		Apply: func(kind watch.EventType, obj runtime.Object) error {
			if s, ok := obj.(*discoveryv1.EndpointSlice); ok {
				var reduced *service.Slice
				if kind != watch.Deleted {
					reduced = service.ReduceSlice(s)
				}
				if reduced != nil || w.hasSlice(service.NameOf(s)) {
					w.change(func() { w.state.SetSlice(service.NameOf(s), reduced) })
				}
				w.policies.setPeers(kind, s)
			}
			return nil
		},
	}
}

// checks are the ports at which load balancers ask for the endpoints of a Service.
func (w *serviceWatch) checks() map[uint16]service.Name {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.state.Checks()
}

// localEndpoints is how many ready endpoints a Service has on this node.
func (w *serviceWatch) localEndpoints(name service.Name) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.state.ReadyOn(w.node, name)
}
