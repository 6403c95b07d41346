package policy

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/shepherd-project/shepherd/agent/network/service"
	"github.com/shepherd-project/shepherd/api/wire"
)

// Reduce converts a NetworkPolicy to its compact form. It fails closed: a rule that is invalid or
// unsupported allows nothing and is named in the error, and the other rules apply.
func Reduce(o *networkingv1.NetworkPolicy) (*Policy, error) {
	pods, err := metav1.LabelSelectorAsSelector(&o.Spec.PodSelector)
	if err != nil {
		pods = labels.Everything()
	}
	p := &Policy{Name: service.NameOf(o), Pods: pods}
	for _, t := range o.Spec.PolicyTypes {
		switch t {
		case networkingv1.PolicyTypeIngress:
			p.In = &Side{}
			for _, r := range o.Spec.Ingress {
				err = errors.Join(err, p.In.add(o.Namespace, r.Ports, r.From))
			}
		case networkingv1.PolicyTypeEgress:
			p.Out = &Side{}
			for _, r := range o.Spec.Egress {
				err = errors.Join(err, p.Out.add(o.Namespace, r.Ports, r.To))
			}
		}
	}
	if err != nil {
		err = fmt.Errorf("network policy %s/%s: %w", o.Namespace, o.Name, err)
	}
	return p, err
}

// add takes a rule if it is understood.
func (s *Side) add(namespace string, ports []networkingv1.NetworkPolicyPort, peers []networkingv1.NetworkPolicyPeer) (err error) {
	var r Rule
	for i := range ports {
		p, known := reducePorts(&ports[i])
		if !known {
			return fmt.Errorf("port %v of protocol %v is not supported", ports[i].Port, ports[i].Protocol)
		}
		r.Ports = append(r.Ports, p)
	}
	var blocks []service.Span
	hasBlocks := false
	for i := range peers {
		if b := peers[i].IPBlock; b != nil {
			block, failed := reduceBlock(b)
			if failed != nil {
				return failed
			}
			blocks, hasBlocks = append(blocks, block...), true
			continue
		}
		selected, failed := wire.PolicyPeers(&peers[i])
		if failed != nil {
			return failed
		}
		peer := Peer{Selected: selected, Proxy: selectsProxy(namespace, &peers[i])}
		if peers[i].NamespaceSelector == nil {
			if peer.Own, err = metav1.LabelSelectorAsSelector(peers[i].PodSelector); err != nil {
				return err
			}
		}
		r.Peers = append(r.Peers, peer)
	}
	if hasBlocks { // one lookup for all blocks, of which there can be hundreds
		r.Peers = append(r.Peers, Peer{Block: service.Union(blocks)})
	}
	if len(peers) == 0 && slices.ContainsFunc(r.Ports, func(p Ports) bool { return p.Name != "" }) {
		if r.All, err = wire.PolicyPeers(wire.AllPods()); err != nil {
			return err
		}
	}
	s.Rules = append(s.Rules, r)
	return nil
}

func reducePorts(o *networkingv1.NetworkPolicyPort) (Ports, bool) {
	protocol, known := service.ProtocolOf(o.Protocol)
	p := Ports{Protocol: protocol, Last: 0xffff}
	switch {
	case o.Port == nil:
	case o.Port.Type == intstr.String:
		p.Last, p.Name = 0, o.Port.StrVal
	default:
		p.First, p.Last = uint16(o.Port.IntVal), uint16(o.Port.IntVal)
		if o.EndPort != nil {
			p.Last = uint16(*o.EndPort)
		}
	}
	return p, known
}

// reduceBlock cuts the exceptions out of a block.
func reduceBlock(b *networkingv1.IPBlock) ([]service.Span, error) {
	all, err := netip.ParsePrefix(b.CIDR)
	if err != nil {
		return nil, err
	}
	var except []netip.Prefix
	for _, text := range b.Except {
		e, err := netip.ParsePrefix(text)
		if err != nil {
			return nil, err
		}
		except = append(except, e)
	}
	return service.Except(all, except), nil
}

// ReducePeers returns the compact form of an EndpointSlice, nil if it is not for policies.
func ReducePeers(o *discoveryv1.EndpointSlice) *Peers {
	selected := o.Labels[wire.LabelPolicyPeers]
	family, ok := service.FamilyOfSlice(o)
	if selected == "" || !ok {
		return nil
	}
	p := &Peers{Name: service.NameOf(o), Selected: selected}
	for i := range o.Endpoints {
		for _, text := range o.Endpoints[i].Addresses {
			if a, err := netip.ParseAddr(text); err == nil && family.Has(a) {
				p.Addresses = append(p.Addresses, a)
			}
		}
	}
	for i := range o.Ports {
		port := &o.Ports[i]
		if protocol, known := service.ProtocolOf(port.Protocol); known && port.Name != nil && port.Port != nil {
			p.Ports = append(p.Ports, service.Port{Name: *port.Name, Protocol: protocol, Port: uint16(*port.Port)})
		}
	}
	return p
}
