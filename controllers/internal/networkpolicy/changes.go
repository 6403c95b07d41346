package networkpolicy

import (
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/podrun"
	"github.com/shepherd-project/shepherd/controllers/internal/endpointslice"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

// Keys of the network policy controller that are not objects. A selector may mean every pod of
// the cluster, so the change of a pod is planned for its address alone.
const (
	resPeers         = "policy peers"          // named HASH
	resPeerAddresses = "policy peer addresses" // named HASH/ADDRESS
)

func peersKey(namespace, hash string) fsm.Key {
	return fsm.Key{Resource: resPeers, Namespace: namespace, Name: hash}
}

func peerAddressKey(namespace, hash, address string) fsm.Key {
	return fsm.Key{Resource: resPeerAddresses, Namespace: namespace, Name: hash + "/" + address}
}

func affects(i *plan.Impact) {
	switch i.Key.Resource {
	case res.Pods:
		addPeersOfPod(i)
	case res.NetworkPolicies:
		addPeersOfPolicy(i)
	case res.EndpointSlices:
		if strings.HasPrefix(i.Key.Name, peersName) {
			addPeersOfSlice(i)
		}
	case res.Namespaces:
		versions := plan.Versions[*corev1.Namespace](i)
		if len(versions) < 2 || maps.Equal(versions[0].Labels, versions[1].Labels) {
			return // a namespace comes and goes without pods
		}
		for _, peer := range i.Index().WidePeers("") {
			if selectsObject(peer.NamespaceSelector, versions[0]) != selectsObject(peer.NamespaceSelector, versions[1]) {
				i.Add(peersKey(peer.Namespace, peer.Hash))
			}
		}
	}
}

// selectsObject is false for an invalid selector; the planner reports those.
func selectsObject(s *metav1.LabelSelector, obj metav1.Object) bool {
	selector, err := metav1.LabelSelectorAsSelector(s)
	return err == nil && selector.Matches(labels.Set(obj.GetLabels()))
}

func addPeersOfPod(i *plan.Impact) {
	if !i.Any(res.NetworkPolicies) {
		return
	}
	pods := plan.Versions[*corev1.Pod](i)
	sameLabels := len(pods) == 2 && maps.Equal(podrun.PolicyLabels(pods[0]), podrun.PolicyLabels(pods[1]))
	if sameLabels && slices.Equal(peerAddresses(pods[0]), peerAddresses(pods[1])) {
		return // the ports of a pod never change
	}
	for _, pod := range pods {
		addresses := peerAddresses(pod)
		if len(addresses) == 0 {
			continue
		}
		for _, peer := range i.Index().PeersSelecting(pod.Namespace, podrun.PolicyLabels(pod)) {
			if peer.NamespaceSelector != nil {
				// With a namespace that is gone, or was made again, its former labels are unknown.
				stored := i.View.Get(fsm.Key{Resource: res.Namespaces, Name: pod.Namespace})
				if ns, ok := plan.Decode[plan.Object](i.World, stored); ok && stored.Created < i.Revision && !selectsObject(peer.NamespaceSelector, ns) {
					continue
				}
			}
			for _, address := range addresses {
				i.Add(peerAddressKey(peer.Namespace, peer.Hash, address))
			}
		}
	}
}

func addPeersOfPolicy(i *plan.Impact) {
	i.Add(i.Key)
	former := 0
	if policy, ok := plan.Decode[*networkingv1.NetworkPolicy](i.World, i.Prev); ok {
		index.EachPeer(policy, func(peer *index.Peer, _ []networkingv1.NetworkPolicyPort) {
			i.Add(peersKey(peer.Namespace, peer.Hash))
			former++
		})
	}
	if len(i.Index().WidePeers(i.Key.Namespace))+former > maxCrossNamespacePeers { // others may cross the limit
		i.AddAll(i.View.List(res.NetworkPolicies, i.Key.Namespace))
	}
}

// addPeersOfSlice adds the addresses that came or went. For any other change, which is somebody
// else's, it adds the whole selector.
func addPeersOfSlice(i *plan.Impact) {
	both := plan.Versions[*discoveryv1.EndpointSlice](i)
	moved := map[string]int{}
	for n, slice := range both {
		for j := range slice.Endpoints {
			moved[slice.Endpoints[j].Addresses[0]] += 2*n - 1
		}
	}
	maps.DeleteFunc(moved, func(_ string, n int) bool { return n == 0 })
	other := len(moved) == 0 || i.Object.Deleting ||
		len(both) == 2 && (!maps.Equal(both[0].Labels, both[1].Labels) || endpointslice.PortSignature(both[0].Ports) != endpointslice.PortSignature(both[1].Ports))
	for _, slice := range both {
		hash := slice.Labels[wire.LabelPolicyPeers]
		if other {
			i.Add(i.Key)
			i.Add(peersKey(slice.Namespace, hash))
			continue
		}
		for _, address := range slices.Sorted(maps.Keys(moved)) {
			i.Add(peerAddressKey(slice.Namespace, hash, address))
		}
	}
}

// planAddresses plans the keys of single addresses, those of one selector together.
func (n *pass) planAddresses() {
	var order []fsm.Key
	bySelector := map[fsm.Key][]fsm.Key{}
	for key := range n.Keys(n.plan, resPeerAddresses) {
		hash, _, _ := strings.Cut(key.Name, "/")
		selector := peersKey(key.Namespace, hash)
		if bySelector[selector] == nil {
			order = append(order, selector)
		}
		bySelector[selector] = append(bySelector[selector], key)
	}
	for _, selector := range order {
		if n.done[selector] {
			continue
		}
		n.plan.Begin(bySelector[selector]...)
		if set := n.peers(selector); set == nil || n.Index().Count(peerSlicesOf(selector), 1) == 0 {
			n.plan.Begin(selector)
			n.planSelector(selector)
		} else {
			n.patch(selector, set, bySelector[selector])
		}
	}
}

// spareSlices is how many slices with free capacity patch considers, beyond one for each address.
const spareSlices = 4

// patch plans only the slices that have one of these addresses or may get it. Their other
// addresses stay.
func (n *pass) patch(selector fsm.Key, set *peers, keys []fsm.Key) {
	var stored []*fsm.Object
	for o := range n.Index().Find(index.NotFull(set.namespace, set.hash)) {
		if stored = append(stored, o); len(stored) == len(keys)+spareSlices {
			break
		}
	}
	groups, changed := newPeerGroups(), map[string]bool{}
	for _, key := range keys {
		_, address, _ := strings.Cut(key.Name, "/")
		changed[address] = true
		stored = slices.AppendSeq(stored, n.Index().Find(index.Address(res.EndpointSlices, address), peerSlicesOf(selector)))
		for _, pod := range plan.Find[*corev1.Pod](n.World, index.Address(res.Pods, address)) {
			if slices.Contains(peerAddresses(pod), address) && n.covers(set, pod.Namespace) && set.pods.Matches(podrun.PolicyLabels(pod)) {
				groups.add(set.portsOf(pod), address)
			}
		}
	}
	slices.SortFunc(stored, func(a, b *fsm.Object) int { return a.Key.Compare(b.Key) })
	stored = slices.Compact(stored)
	current := peerSlices(n.World, slices.Values(stored))
	for _, slice := range current {
		for j := range slice.Endpoints {
			if address := slice.Endpoints[j].Addresses[0]; !changed[address] && slice.DeletionTimestamp == nil {
				groups.add(slice.Ports, address)
			}
		}
	}
	if n.Index().Count(peerSlicesOf(selector), len(stored)+1) == len(stored) {
		groups.keepOne()
	}
	n.plan.Add(set.sliceSet().Reconcile(n.World, groups.byPorts, current, n.NamespaceActive(set.namespace))...)
}
