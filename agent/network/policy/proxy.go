package policy

import (
	"net/netip"
	"slices"

	"github.com/google/nftables/expr"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/agent/network/service"
	"github.com/shepherd-project/shepherd/api/wire"
)

// To the ingress rules of policies, the ingress proxy is a pod in wire.IngressNamespace with the
// label app.kubernetes.io/name=shepherd-ingress. Its address is the last one of its node's pod CIDR.
// The node's address would not do: node ports and host network pods share it.

const (
	// ProxyUser is the user of the ingress proxy, by which nftables tell its packets from the node's.
	ProxyUser = 61080
	// SetProxies is a set that the caller must add to the table: the proxy address of every node.
	SetProxies = "proxies"

	setOwnProxy = "policy-proxy"
)

var (
	proxyLabels          = labels.Set{"app.kubernetes.io/name": wire.IngressService}
	proxyNamespaceLabels = labels.Set{corev1.LabelMetadataName: wire.IngressNamespace}
)

// selectsProxy is for a peer with selectors, in a policy of that namespace.
func selectsProxy(namespace string, peer *networkingv1.NetworkPolicyPeer) bool {
	matches := func(from *metav1.LabelSelector, set labels.Set) bool {
		selector, err := metav1.LabelSelectorAsSelector(from)
		return err == nil && selector.Matches(set)
	}
	inNamespace := namespace == wire.IngressNamespace
	if peer.NamespaceSelector != nil {
		inNamespace = matches(peer.NamespaceSelector, proxyNamespaceLabels)
	}
	return inNamespace && (peer.PodSelector == nil || matches(peer.PodSelector, proxyLabels))
}

// SetProxy takes the address of the node's own ingress proxy in one family, or the zero value if it
// has none. It reports whether that changes anything.
func (st *State) SetProxy(f nft.Family, address netip.Addr) bool {
	was := st.proxy[f]
	st.proxy[f] = address
	return address != was
}

// restrictOwnProxy applies the policies to the node's own proxy. Its packets are not forwarded, and
// get their source address only after the filter. So it is decided here which rules name it.
func (p *planner) restrictOwnProxy(policies []*Policy) {
	if !p.state.proxy[p.family].IsValid() {
		return
	}
	var verdicts []nft.Element
	for i := range p.pods {
		pod := &p.pods[i]
		var c chainBuilder
		restricted := false
		for _, policy := range policies {
			if policy.In == nil || policy.Namespace != pod.Namespace || !policy.Pods.Matches(pod.Labels) {
				continue
			}
			restricted = true
			for _, r := range policy.In.Rules {
				if len(r.Peers) == 0 || slices.ContainsFunc(r.Peers, p.isOwnProxy) {
					p.allow(&c, &ingress, pod, policy.Namespace, &Rule{Ports: r.Ports})
				}
			}
		}
		if restricted {
			c.add("", p.dispatch(ingress.at, ingress.denied))
			c.add("", nft.Rule{&expr.Verdict{Kind: expr.VerdictGoto, Chain: chainDeny}})
			verdicts = append(verdicts, nft.At(pod.IP).To(nft.Chained(p.chain(&ingress, &c))))
		}
	}
	p.plan.Sets = append(p.plan.Sets, nft.Set{Name: setOwnProxy, Key: []nft.Type{p.family.Address()}, Verdicts: true, Elements: nft.Sort(verdicts)})
	p.plan.ProxyRules = []nft.Rule{acceptReplies, p.dispatch(nft.Destination, setOwnProxy)}
}

func (p *planner) isOwnProxy(peer Peer) bool {
	return peer.Proxy || slices.ContainsFunc(peer.Block, func(s service.Span) bool { return s.Contains(p.state.proxy[p.family]) })
}
