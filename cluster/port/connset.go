package port

import (
	"container/list"
	"net"
	"net/netip"
	"sync/atomic"
)

// sourceOf returns the key for per-source limits: the IPv4 address, or the /64 prefix of an IPv6 address,
// because one host usually controls a whole /64.
func sourceOf(from net.Addr) string {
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

// connSet groups connections by source or identity, and finds the largest group in constant time. It is
// not safe for concurrent use.
type connSet struct {
	total  int
	groups map[string]*connGroup
	bySize []*list.List // bySize[i] lists the *connGroup with i connections, in the order in which they reached that size
}

// connGroup holds the connections of one source or client. It has at least one.
type connGroup struct {
	name    string
	conns   list.List     // of *trackedConn, the oldest first
	element *list.Element // in connSet.bySize

	requests atomic.Int64 // how many are in flight, see TendClients
}

func (group *connGroup) oldest() *trackedConn { return group.conns.Front().Value.(*trackedConn) }
func (group *connGroup) newest() *trackedConn { return group.conns.Back().Value.(*trackedConn) }

// add counts the connection, which must not be counted anywhere.
func (s *connSet) add(tc *trackedConn, name string) {
	if s.groups == nil {
		s.groups = make(map[string]*connGroup)
	}
	group := s.groups[name]
	if group == nil {
		group = &connGroup{name: name}
		s.groups[name] = group
	}
	tc.set, tc.group, tc.element = s, group, group.conns.PushBack(tc)
	s.total++
	s.move(group, group.conns.Len()-1)
}

// remove stops counting the connection.
func (s *connSet) remove(tc *trackedConn) {
	group := tc.group
	group.conns.Remove(tc.element)
	tc.set, tc.group, tc.element = nil, nil, nil
	s.total--
	s.move(group, group.conns.Len()+1)
	if group.conns.Len() == 0 {
		delete(s.groups, group.name)
	}
}

// move puts a group into the list for its new size.
func (s *connSet) move(group *connGroup, had int) {
	if had > 0 {
		s.bySize[had].Remove(group.element)
	}
	has := group.conns.Len()
	for len(s.bySize) <= has {
		s.bySize = append(s.bySize, list.New())
	}
	if has > 0 {
		group.element = s.bySize[has].PushBack(group)
	}
	for len(s.bySize) > 0 && s.bySize[len(s.bySize)-1].Len() == 0 {
		s.bySize = s.bySize[:len(s.bySize)-1]
	}
}

// largest is the group with the most connections; nil if there is none.
func (s *connSet) largest() *connGroup {
	if len(s.bySize) == 0 {
		return nil
	}
	return s.bySize[len(s.bySize)-1].Front().Value.(*connGroup)
}
