package service

import (
	"cmp"
	"encoding/binary"
	"net/netip"

	"github.com/shepherd-project/shepherd/agent/network/nft"
)

// Front is a frontend: the address, protocol and port that clients connect to.
type Front struct {
	IP       netip.Addr
	Protocol uint8
	Port     uint16
}

// FrontAt returns a frontend at an address of either family.
func FrontAt(ip netip.Addr, protocol uint8, port uint16) Front {
	return Front{IP: ip, Protocol: protocol, Port: port}
}

// DecodeFront returns the frontend with which the key of an element begins.
func DecodeFront(f nft.Family, key []byte) Front {
	return FrontAt(f.Decode(key), key[f.Size()], binary.BigEndian.Uint16(key[f.Size()+4:]))
}

func (f Front) key() nft.Fields { return nft.At(f.IP).Protocol(f.Protocol).Port(f.Port) }

// compare has the order of keys.
func (f Front) compare(o Front) int {
	return cmp.Or(f.IP.Compare(o.IP), cmp.Compare(f.Protocol, o.Protocol), cmp.Compare(f.Port, o.Port))
}

// Target is a backend: the address and port after DNAT.
type Target struct {
	IP   netip.Addr
	Port uint16
}

// TargetAt returns a target at an address of either family.
func TargetAt(ip netip.Addr, port uint16) Target {
	return Target{IP: ip, Port: port}
}

// Compare orders targets by address and port.
func (t Target) Compare(o Target) int {
	return cmp.Or(t.IP.Compare(o.IP), cmp.Compare(t.Port, o.Port))
}

// data is a target as an element has it.
func (t Target) data() nft.Fields { return nft.At(t.IP).Port(t.Port) }

// number identifies a target for hashing. It must not change: all nodes agree by it, also during an upgrade.
func (t Target) number() uint64 {
	b := t.IP.As16()
	address := uint64(binary.BigEndian.Uint32(b[12:]))
	if t.IP.Is6() {
		address = mix(mix(binary.BigEndian.Uint64(b[:])) ^ binary.BigEndian.Uint64(b[8:]))
	}
	return address<<16 | uint64(t.Port)
}

// frontOf returns the frontend of one of the plan's elements.
func (p *Plan) frontOf(e *nft.Element) Front {
	key := e.WholeKey()
	return DecodeFront(p.Family, key[:])
}

// afterFront returns the rest of an element's key: the number of an endpoint, or a client.
func (p *Plan) afterFront(e *nft.Element) []byte {
	key := e.WholeKey()
	return key[p.Family.Size()+8:]
}

// targetOf returns the target of an endpoint or a session.
func (p *Plan) targetOf(e *nft.Element) Target {
	data := e.WholeData()
	return TargetAt(p.Family.Decode(data[:]), binary.BigEndian.Uint16(data[p.Family.Size():]))
}
