package netsync

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"strconv"
	"sync"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/network"
	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/agent/network/policy"
	"github.com/shepherd-project/shepherd/agent/network/service"
	"github.com/shepherd-project/shepherd/agent/upstream/apiclient"
	"github.com/shepherd-project/shepherd/agent/upstream/listwatch"
	"github.com/shepherd-project/shepherd/api/wire/podrun"
)

// ErrNotEnforced keeps a pod from starting while a policy selects it that the node cannot enforce.
var ErrNotEnforced = errors.New("its network policies cannot be enforced yet")

// Policies caches NetworkPolicies and the slices with their peers. It implements network.Policies,
// and is safe for concurrent use.
type Policies struct {
	client  apiclient.PolicyClient
	pods    func() (map[types.UID]*corev1.Pod, bool) // bound to this node
	enforce func(context.Context) (bool, error)      // writes the cached policies to nftables
	store   podStore
	proxy   func(nft.Family) netip.Addr      // the address of the node's ingress proxy, if it has one; may be nil
	tunnels func() map[netip.Addr]netip.Addr // see network.Manager.TunnelSources; may be nil
	logger  hclog.Logger
	changed chan struct{}

	mu             sync.Mutex
	state          *policy.State
	policiesSynced bool          // listed
	peersSynced    bool          // listed
	revision       uint64        // up to which the policies are known
	fetched        uint64        // of the newest list that a pod was admitted by
	version        uint64        // of state
	plans          [2]policyPlan // by family
}

// policyPlan is a plan with its inputs.
type policyPlan struct {
	plan    *policy.Plan
	version uint64
	pods    []policy.Pod
}

// podStore persists what policies select on for as long as a pod has an IP, across agent restarts.
type podStore interface {
	Remember(uid string, pod *policy.Pod) error
	Recall(uid string) *policy.Pod // nil: nothing is known
}

func newPolicies(c *apiclient.Client, pods func() (map[types.UID]*corev1.Pod, bool), n *network.Manager, changed chan struct{}, logger hclog.Logger) *Policies {
	return &Policies{client: c.NetworkPolicies(), pods: pods, enforce: n.Enforce, store: n, proxy: n.ProxyAddress,
		tunnels: n.TunnelSources, logger: logger, changed: changed, state: policy.NewState(), version: 1}
}

// noPolicies is the plan for a family without pods.
var noPolicies = &policy.Plan{}

// Plan implements network.Policies.
func (w *Policies) Plan(addresses map[string]netip.Addr) *policy.Plan {
	bound, listed := w.pods()
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.policiesSynced || !w.peersSynced || !listed {
		return nil // an empty list is not the same as no list
	}
	for _, f := range nft.Families {
		if w.proxy != nil && w.state.SetProxy(f, w.proxy(f)) {
			w.version++
		}
	}
	if w.tunnels != nil && w.state.SetTunnelSources(w.tunnels()) {
		w.version++
	}
	var own []policy.Pod
	for _, uid := range slices.Sorted(maps.Keys(addresses)) {
		var pod *policy.Pod
		if o := bound[types.UID(uid)]; o != nil {
			pod = &policy.Pod{Namespace: o.Namespace, Name: o.Name, Labels: podrun.PolicyLabels(o), Ports: service.NamedPorts(o)}
			if err := w.store.Remember(uid, pod); err != nil {
				w.logger.Error("if the pod is force deleted, its NetworkPolicies will not survive an agent restart", "error", err)
			}
		} else if pod = w.store.Recall(uid); pod == nil {
			continue
		} // else it was force-deleted, and still runs
		one := *pod
		one.UID = uid
		one.IP = addresses[uid]
		own = append(own, one)
	}
	if len(own) == 0 {
		return noPolicies
	}
	last := &w.plans[nft.FamilyOf(own[0].IP)]
	if last.version != w.version || !reflect.DeepEqual(own, last.pods) {
		*last = policyPlan{policy.Make(w.state, own), w.version, own}
	}
	return last.plan
}

// Admit returns once the pod's policies are enforced. It is called before the pod runs anything, so
// they apply to its first packet.
func (w *Policies) Admit(ctx context.Context, pod *corev1.Pod) error {
	if pod.Spec.HostNetwork {
		return nil
	}
	if err := w.fetch(ctx, pod.Namespace); err != nil {
		return fmt.Errorf("network policies of its namespace: %w", err)
	}
	done, err := w.enforce(ctx)
	if done {
		return nil
	}
	w.mu.Lock()
	selected := w.state.Selects(pod.Namespace, podrun.PolicyLabels(pod))
	w.mu.Unlock()
	if selected {
		return errors.Join(ErrNotEnforced, err)
	}
	return nil // without nftables pods still run, and the Node reports the problem
}

// Any reports whether the cluster has any NetworkPolicy.
func (w *Policies) Any() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return !w.state.Empty()
}

// fetch lists the policies of a namespace, because the watch may not have delivered one that was
// written before the pod. While no server responds, the cache counts.
func (w *Policies) fetch(ctx context.Context, namespace string) error {
	ctx, cancel := context.WithTimeout(ctx, apiclient.Timeout)
	defer cancel()
	list, err := w.client.Namespace(namespace).List(ctx, metav1.ListOptions{})
	w.mu.Lock()
	defer w.mu.Unlock()
	if err != nil {
		if w.policiesSynced {
			return nil
		}
		return err
	}
	revision, err := strconv.ParseUint(list.ResourceVersion, 10, 64)
	if err != nil || revision <= w.revision {
		return err // the watch is already newer
	}
	for i := range list.Items {
		w.addLocked(w.state, &list.Items[i])
	}
	w.fetched = max(w.fetched, revision)
	w.version++
	return nil
}

// addLocked keeps what is needed of a policy.
func (w *Policies) addLocked(state *policy.State, o *networkingv1.NetworkPolicy) {
	p, err := policy.Reduce(o)
	if err != nil {
		w.logger.Error("part of a NetworkPolicy is not supported and allows no traffic", "error", err)
	}
	state.SetPolicy(p.Name, p)
}

// update changes the cache with fn, and triggers a sync of the rules.
func (w *Policies) update(fn func()) {
	w.mu.Lock()
	fn()
	w.version++
	w.mu.Unlock()
	loop.Kick(w.changed)
}

func (w *Policies) reflector() *listwatch.Reflector {
	all := w.client.Namespace(metav1.NamespaceAll)
	return &listwatch.Reflector{
		List: func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
			w.mu.Lock()
			w.fetched = 0 // this list is newer, even if a rollback has lowered the revisions
			w.mu.Unlock()
			return all.List(ctx, o)
		},
		Watch: func(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) { return all.Watch(ctx, o) },
		Replace: func(revision string, items []runtime.Object) error {
			at, err := strconv.ParseUint(revision, 10, 64)
			if err != nil {
				return err
			}
			w.mu.Lock()
			old := at < w.fetched
			w.mu.Unlock()
			if old {
				return fmt.Errorf("a list of revision %d came after a newer one", at)
			}
			w.update(func() {
				fresh := policy.NewState()
				for _, item := range items {
					if o, ok := item.(*networkingv1.NetworkPolicy); ok {
						w.addLocked(fresh, o)
					}
				}
				w.state.TakePolicies(fresh)
				w.policiesSynced, w.revision = true, at
			})
			return nil
		},
		Apply: func(kind watch.EventType, obj runtime.Object) error {
			o, ok := obj.(*networkingv1.NetworkPolicy)
			if !ok {
				return nil
			}
			at, err := strconv.ParseUint(o.ResourceVersion, 10, 64)
			if err != nil {
				return err
			}
			w.update(func() {
				w.revision = at
				if kind == watch.Deleted {
					w.state.SetPolicy(service.NameOf(o), nil)
				} else {
					w.addLocked(w.state, o)
				}
			})
			return nil
		},
	}
}

// replacePeers replaces all peers with those of a list of slices.
func (w *Policies) replacePeers(from *policy.State) {
	w.update(func() { w.state.TakePeers(from); w.peersSynced = true })
}

// setPeers applies a changed slice.
func (w *Policies) setPeers(kind watch.EventType, s *discoveryv1.EndpointSlice) {
	var reduced *policy.Peers
	if kind != watch.Deleted {
		reduced = policy.ReducePeers(s)
	}
	w.mu.Lock()
	changed := w.state.SetPeers(service.NameOf(s), reduced)
	if changed {
		w.version++
	}
	w.mu.Unlock()
	if changed {
		loop.Kick(w.changed)
	}
}
