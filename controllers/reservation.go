package controllers

import (
	"fmt"
	"net/netip"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// reserve adds the creation of a reservation. If two commands want to reserve the same
// thing, only one of them succeeds.
func (c *change) reserve(key fsm.Key, owner object) *change {
	return c.op(resource.Reserve(key, keyOf(owner), string(owner.GetUID())))
}

// nextPrefix returns the range of the same size that follows p.
func nextPrefix(p netip.Prefix) (netip.Prefix, error) {
	bytes := p.Addr().As4()
	carry := uint32(1) << (32 - p.Bits())
	value := uint32(bytes[0])<<24 | uint32(bytes[1])<<16 | uint32(bytes[2])<<8 | uint32(bytes[3])
	next := value + carry
	if next < value {
		return netip.Prefix{}, fmt.Errorf("no CIDR follows %s", p)
	}
	return netip.PrefixFrom(netip.AddrFrom4([4]byte{byte(next >> 24), byte(next >> 16), byte(next >> 8), byte(next)}), p.Bits()), nil
}
