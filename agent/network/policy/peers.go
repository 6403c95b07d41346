package policy

import (
	"fmt"
	"slices"

	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/agent/network/service"
)

// peers returns the name of the set with a peer's addresses.
func (p *planner) peers(d *direction, namespace string, peer Peer) string {
	if peer.Selected == "" {
		name := "block-" + hash(fmt.Sprint(d.name, peer.Block))
		p.set(name, func() nft.Set {
			block := peer.Block
			if d == &ingress {
				block = service.Union(slices.Concat(block, p.state.tunnelSourcesIn(block)))
			}
			return nft.Set{Key: []nft.Type{p.family.Address()}, Interval: true, Elements: service.Intervals(p.family, block)}
		})
		return name
	}
	name := "peers-" + hash(namespace+"/"+peer.Selected)
	p.set(name, func() nft.Set {
		s := nft.Set{Key: []nft.Type{p.family.Address()}}
		for _, slice := range p.selected(namespace, peer.Selected) {
			for _, ip := range service.Of(p.family, slice.Addresses) {
				s.Elements = append(s.Elements, nft.At(ip).Element())
			}
		}
		for _, pod := range p.pods {
			if peer.Own != nil && pod.Namespace == namespace && peer.Own.Matches(pod.Labels) {
				s.Elements = append(s.Elements, nft.At(pod.IP).Element())
			}
		}
		return s
	})
	return name
}

// portsOf returns the name of the set with the ports of one name that selected peers
// have.
func (p *planner) portsOf(namespace, selected string, o *Ports) string {
	name := "ports-" + hash(fmt.Sprint(namespace, "/", selected, "/", o.Protocol, "/", o.Name))
	p.set(name, func() nft.Set {
		s := nft.Set{Key: []nft.Type{p.family.Address(), nft.Protocol, nft.Port}}
		for _, slice := range p.selected(namespace, selected) {
			for _, port := range slice.Ports {
				if port.Name != o.Name || port.Protocol != o.Protocol {
					continue
				}
				for _, ip := range service.Of(p.family, slice.Addresses) {
					s.Elements = append(s.Elements, nft.At(ip).Protocol(port.Protocol).Port(port.Port).Element())
				}
			}
		}
		return s
	})
	return name
}

// set adds what fill returns, unless it is there already.
func (p *planner) set(name string, fill func() nft.Set) {
	if p.sets[name] {
		return
	}
	p.sets[name] = true
	s := fill()
	s.Name = name
	if !s.Interval {
		s.Elements = nft.Sort(s.Elements) // a pod may be in two slices for a moment
	}
	p.plan.Sets = append(p.plan.Sets, s)
}

// selected lists the slices of a selector.
func (p *planner) selected(namespace, selected string) []*Peers {
	var list []*Peers
	for _, s := range p.state.slices {
		if s.Namespace == namespace && s.Selected == selected {
			list = append(list, s)
		}
	}
	return list
}
