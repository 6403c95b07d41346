package port

import (
	"container/list"
	"net"
	"net/netip"
	"sync/atomic"
)

// origin tells where a stranger's connection comes from: its IPv4 address, or the first
// 64 bits of its IPv6 address, because one owner usually has all addresses that begin
// with them.
func origin(from net.Addr) string {
	at, err := netip.ParseAddrPort(from.String())
	if err != nil {
		return from.String() // it has no IP address
	}
	address := at.Addr().Unmap().WithZone("")
	if address.Is4() {
		return address.String()
	}
	return netip.PrefixFrom(address, 64).Masked().String()
}

// shares counts connections by owner, and always knows which owner has most.
// It is not safe for concurrent use.
type shares struct {
	taken  int
	groups map[string]*connGroup
	tiers  []*list.List // tiers[i] lists the *connGroup that have i guests; the one that has been there for longest comes first
}

// connGroup holds the connections of one origin or client. It has at least one.
type connGroup struct {
	name   string
	guests list.List     // of *guest, the oldest first
	place  *list.Element // in the tier

	requests atomic.Int64 // how many are under way, see TendClients
}

func (p *connGroup) oldest() *guest { return p.guests.Front().Value.(*guest) }
func (p *connGroup) newest() *guest { return p.guests.Back().Value.(*guest) }

// add counts the guest, which must not be counted anywhere.
func (s *shares) add(g *guest, name string) {
	if s.groups == nil {
		s.groups = make(map[string]*connGroup)
	}
	p := s.groups[name]
	if p == nil {
		p = &connGroup{name: name}
		s.groups[name] = p
	}
	g.in, g.group, g.place = s, p, p.guests.PushBack(g)
	s.taken++
	s.move(p, p.guests.Len()-1)
}

// remove stops counting the guest.
func (s *shares) remove(g *guest) {
	p := g.group
	p.guests.Remove(g.place)
	g.in, g.group, g.place = nil, nil, nil
	s.taken--
	s.move(p, p.guests.Len()+1)
	if p.guests.Len() == 0 {
		delete(s.groups, p.name)
	}
}

// move puts a group into the tier for its new number of guests.
func (s *shares) move(p *connGroup, had int) {
	if had > 0 {
		s.tiers[had].Remove(p.place)
	}
	has := p.guests.Len()
	for len(s.tiers) <= has {
		s.tiers = append(s.tiers, list.New())
	}
	if has > 0 {
		p.place = s.tiers[has].PushBack(p)
	}
	for len(s.tiers) > 0 && s.tiers[len(s.tiers)-1].Len() == 0 {
		s.tiers = s.tiers[:len(s.tiers)-1]
	}
}

// largest is the group with the most guests; nil if there is none.
func (s *shares) largest() *connGroup {
	if len(s.tiers) == 0 {
		return nil
	}
	return s.tiers[len(s.tiers)-1].Front().Value.(*connGroup)
}
