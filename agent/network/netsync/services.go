package netsync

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

	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/network/policy"
	"github.com/shepherd-project/shepherd/agent/network/service"
	"github.com/shepherd-project/shepherd/agent/upstream/apiclient"
	"github.com/shepherd-project/shepherd/agent/upstream/listwatch"
)

const (
	// servicePage is how many objects are in memory at once while all are listed.
	servicePage = 500
	// cidrInterval is how often the service CIDR is fetched.
	cidrInterval = 10 * time.Minute
	// pathServiceCIDR is the object that holds it.
	pathServiceCIDR = "/apis/networking.k8s.io/v1/servicecidrs/kubernetes"
)

// Services caches what nftables and DNS need of Services and EndpointSlices. It implements
// network.Services and dnssync.Source, and is safe for concurrent use.
type Services struct {
	cfg            *Config
	policies       *Policies // gets the slices that hold the peers of policies
	logger         hclog.Logger
	metrics        *ruleMetrics
	changed        chan struct{}
	namesChanged   chan struct{}
	exposedChanged chan struct{}
	refetch        chan struct{} // makes pollCIDR fetch now
	listed         chan struct{} // closed after the first list of Services

	mu                           sync.Mutex
	state                        *service.State
	version                      uint64 // of state
	servicesSynced, slicesSynced bool
	cidrFetched                  bool
	cidrs                        []netip.Prefix          // the primary one first
	zone                         string                  // of this node
	unreachable                  map[string]bool         // nodes
	dead                         map[service.Target]bool // API servers
	silent                       map[netip.Addr]bool     // their machines
}

func newServices(cfg *Config, policies *Policies, changed chan struct{}) *Services {
	return &Services{cfg: cfg, policies: policies, logger: cfg.Logger.Named("services"), changed: changed, refetch: make(chan struct{}, 1), namesChanged: make(chan struct{}, 1),
		exposedChanged: make(chan struct{}, 1), metrics: newRuleMetrics(), listed: make(chan struct{}), state: service.NewState(), version: 1, dead: map[service.Target]bool{}}
}

// NamesChanged implements dnssync.Source.
func (w *Services) NamesChanged() <-chan struct{} { return w.namesChanged }

// Plan implements network.Services.
func (w *Services) Plan(node *service.Node, since uint64) (*service.Plan, uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.servicesSynced || !w.slicesSynced || !w.cidrFetched {
		return nil, 0 // an empty list is not the same as no list
	}
	if since == w.version {
		return nil, since
	}
	node.Lost, node.Dead, node.Silent = w.unreachable, w.dead, w.silent
	node.Zone = w.zone
	return service.Make(w.state, node), w.version
}

// Owners returns the Service behind each of the node's frontends.
func (w *Services) Owners(node *service.Node) map[service.Front]service.Owner {
	w.mu.Lock()
	defer w.mu.Unlock()
	return service.NewGuide(w.state, node).Owners
}

// IsReadyEndpoint reports whether a Service sends new connections to the address, as far as this node knows.
func (w *Services) IsReadyEndpoint(ip netip.Addr) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.state.IsReadyEndpoint(ip)
}

// Names implements dnssync.Source.
func (w *Services) Names(since uint64) (*service.Names, uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.servicesSynced || !w.slicesSynced {
		return nil, 0 // an empty list is not the same as no list
	}
	if since == w.state.Named() {
		return nil, since
	}
	return w.state.Names(), w.state.Named()
}

// Range implements network.Services.
func (w *Services) Range() netip.Prefix {
	if all := w.Ranges(); len(all) > 0 {
		return all[0]
	}
	return netip.Prefix{}
}

// Ranges implements network.DualStackServices and dnssync.Source. The caller must not change the list.
func (w *Services) Ranges() []netip.Prefix {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.cidrs
}

// Variables returns the Service environment variables for a namespace. It waits for the first list
// of Services.
func (w *Services) Variables(ctx context.Context, namespace string, links bool) ([]service.Variable, error) {
	select {
	case <-w.listed:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.state.Variables(namespace, links), nil
}

// setZone sets the zone whose endpoints this node prefers.
func (w *Services) setZone(zone string) {
	w.mu.Lock()
	changed := zone != w.zone
	w.mu.Unlock()
	if changed {
		w.update(func() { w.zone = zone })
	}
}

// setUnreachable sets the nodes that do not respond. Their endpoints get new connections only if
// there are no others.
func (w *Services) setUnreachable(nodes map[string]bool) {
	if len(nodes) > 0 {
		w.logger.Warn("nodes do not respond to probes: new connections to Services avoid them", "nodes", slices.Sorted(maps.Keys(nodes)))
	} else {
		w.logger.Info("all nodes respond again")
	}
	w.update(func() { w.unreachable = nodes })
}

// setSilentServers sets the servers' machines that do not respond. Pods that watch the API there, such
// as ingress controllers, would not learn of the loss from it.
func (w *Services) setSilentServers(ips map[netip.Addr]bool) { w.update(func() { w.silent = ips }) }

// SetServerReachable sets whether an API server responds. It is an endpoint of Service
// default/kubernetes, and agents detect its loss first.
func (w *Services) SetServerReachable(address string, reachable bool) {
	a, err := netip.ParseAddrPort(address)
	if err != nil {
		return // endpoints are IP addresses
	}
	t := service.TargetAt(a.Addr().Unmap(), a.Port())
	w.mu.Lock()
	same := w.dead[t] == !reachable
	w.mu.Unlock()
	if same {
		return
	}
	w.update(func() {
		if reachable {
			delete(w.dead, t)
		} else {
			w.dead[t] = true
		}
	})
}

// update changes the cache with fn, and triggers a sync of the rules and, if needed, of DNS.
func (w *Services) update(fn func()) {
	w.mu.Lock()
	named := w.state.Named()
	fn()
	w.version++
	namesChanged := w.state.Named() != named
	w.mu.Unlock()
	loop.Kick(w.changed)
	if namesChanged {
		loop.Kick(w.namesChanged)
		loop.Kick(w.exposedChanged) // each change of a Service counts as one of names
	}
}

// pollCIDR fetches the service CIDR periodically, with a backoff after a failure.
func (w *Services) pollCIDR(ctx context.Context) {
	retry := loop.Backoff{Base: time.Second, Limit: cidrInterval}
	for ctx.Err() == nil {
		wait := cidrInterval
		if w.fetchCIDR(ctx) {
			retry.Reset()
		} else {
			wait = retry.Next()
		}
		select {
		case <-time.After(wait):
		case <-w.refetch:
		case <-ctx.Done():
		}
	}
}

// fetchCIDR fetches the service CIDR, and reports whether it got one.
func (w *Services) fetchCIDR(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, apiclient.Timeout)
	defer cancel()
	var object struct {
		Spec struct {
			CIDRs []netip.Prefix `json:"cidrs"`
		} `json:"spec"`
	}
	var cidrs []netip.Prefix
	if err := apiclient.Call(ctx, w.cfg.Transport, http.MethodGet, pathServiceCIDR, nil, &object); err == nil {
		for _, p := range object.Spec.CIDRs {
			cidrs = append(cidrs, p.Masked())
		}
	}
	w.mu.Lock()
	same := w.cidrFetched && (slices.Equal(cidrs, w.cidrs) || len(cidrs) == 0)
	w.mu.Unlock()
	if !same {
		w.update(func() { w.cidrs, w.cidrFetched = cidrs, true })
	}
	return len(cidrs) > 0
}

func (w *Services) serviceReflector() *listwatch.Reflector {
	client := w.cfg.Client.Services()
	var fresh *service.State // what was listed last
	var held *vipTable
	return &listwatch.Reflector{
		List: func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
			fresh, held = service.NewState(), newVIPTable(w.cfg.NodeName)
			for o.Limit = servicePage; ; {
				page, err := client.List(ctx, o)
				if err != nil {
					return nil, err
				}
				for i := range page.Items {
					s := &page.Items[i]
					held.set(s, false)
					fresh.SetService(service.NameOf(s), service.Reduce(s, w.cfg.ExternalIPs))
				}
				if o.Continue = page.Continue; o.Continue == "" {
					return &corev1.ServiceList{ListMeta: page.ListMeta}, nil
				}
			}
		},
		Watch: func(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) { return client.Watch(ctx, o) },
		Replace: func(string, []runtime.Object) error {
			w.update(func() {
				w.state.TakeServices(fresh)
				if !w.servicesSynced {
					w.servicesSynced = true
					close(w.listed)
				}
			})
			w.applyVIPs(held)
			return nil
		},
		Apply: func(kind watch.EventType, obj runtime.Object) error {
			if s, ok := obj.(*corev1.Service); ok {
				var reduced *service.Service
				if kind != watch.Deleted {
					reduced = service.Reduce(s, w.cfg.ExternalIPs)
				}
				w.update(func() { w.state.SetService(service.NameOf(s), reduced) })
				if held.set(s, kind == watch.Deleted) {
					w.applyVIPs(held)
				}
			}
			return nil
		},
	}
}

// hasSlice reports whether a slice belongs to a Service. Other slices hold the peers of policies,
// and their changes must not cause a new plan for all Services.
func (w *Services) hasSlice(name service.Name) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.state.HasSlice(name)
}

func (w *Services) sliceReflector() *listwatch.Reflector {
	client := w.cfg.Client.EndpointSlices()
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
					w.metrics.sawFamily(s.AddressType)
					peers.SetPeers(service.NameOf(s), policy.ReducePeers(s))
				}
				if o.Continue = page.Continue; o.Continue == "" {
					return &discoveryv1.EndpointSliceList{ListMeta: page.ListMeta}, nil
				}
			}
		},
		Watch: func(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) { return client.Watch(ctx, o) },
		Replace: func(string, []runtime.Object) error {
			w.update(func() { w.state.TakeSlices(fresh); w.slicesSynced = true })
			w.policies.replacePeers(peers)
			return nil
		},
		Apply: func(kind watch.EventType, obj runtime.Object) error {
			if s, ok := obj.(*discoveryv1.EndpointSlice); ok {
				var reduced *service.Slice
				if kind != watch.Deleted {
					reduced = service.ReduceSlice(s)
				}
				if reduced != nil || w.hasSlice(service.NameOf(s)) {
					w.update(func() {
						w.state.SetSlice(service.NameOf(s), reduced)
						w.metrics.sliceChanged(s.AddressType)
					})
				}
				w.policies.setPeers(kind, s)
			}
			return nil
		},
	}
}

// healthCheckPorts returns the Service of each healthCheckNodePort.
func (w *Services) healthCheckPorts() map[uint16]service.Name {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.state.Checks()
}

// localEndpoints is how many ready endpoints a Service has on this node.
func (w *Services) localEndpoints(name service.Name) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.state.ReadyOn(w.cfg.NodeName, name)
}
