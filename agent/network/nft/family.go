package nft

import (
	"net/netip"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// Family is an IP version. Each has a table of its own.
type Family uint8

// The families. They can index an array of two.
const (
	IPv4 Family = iota
	IPv6
)

// Families lists both.
var Families = [...]Family{IPv4, IPv6}

// FamilyOf returns the family of an address, and IPv4 for the zero value.
func FamilyOf(ip netip.Addr) Family {
	if ip.Is6() {
		return IPv6
	}
	return IPv4
}

// Has reports whether ip is a valid address of the family.
func (f Family) Has(ip netip.Addr) bool { return ip.IsValid() && FamilyOf(ip) == f }

func (f Family) String() string { return [...]string{"IPv4", "IPv6"}[f] }

// Keyword is the family's name in commands of the nft program.
func (f Family) Keyword() string { return [...]string{"ip", "ip6"}[f] }

// Number is the kernel's: AF_INET or AF_INET6, which netfilter uses too.
func (f Family) Number() uint8 { return [...]uint8{unix.AF_INET, unix.AF_INET6}[f] }

// ICMP is the protocol number of the family's ICMP.
func (f Family) ICMP() uint8 { return [...]uint8{unix.IPPROTO_ICMP, unix.IPPROTO_ICMPV6}[f] }

// Address is the type of a field that holds an address.
func (f Family) Address() Type { return [...]Type{Address, Address6}[f] }

// Size is that of an address, in bytes.
func (f Family) Size() uint32 { return f.Address().size() }

// Registers is how many registers an address fills.
func (f Family) Registers() uint32 { return f.Size() / registerSize }

// Unspecified is 0.0.0.0 or ::.
func (f Family) Unspecified() netip.Addr { return f.Decode(make([]byte, f.Size())) }

// Decode returns the address with which a key or data begins.
func (f Family) Decode(b []byte) netip.Addr {
	ip, _ := netip.AddrFromSlice(b[:f.Size()])
	return ip
}

// Side is one of a packet's two addresses.
type Side uint32

// The sides, in the order of the IP header.
const (
	Source Side = iota
	Destination
)

// Offset is where an address is in the IP header.
func (f Family) Offset(s Side) uint32 { return [...]uint32{12, 8}[f] + uint32(s)*f.Size() }

// Load loads an address of the packet into the registers from the given one on.
func (f Family) Load(s Side, register uint32) expr.Any {
	return &expr.Payload{DestRegister: register, Base: expr.PayloadBaseNetworkHeader, Offset: f.Offset(s), Len: f.Size()}
}

// LoadPair loads the source and the destination, as the key of a set of pairs.
func (f Family) LoadPair(register uint32) Rule {
	return Rule{f.Load(Source, register), f.Load(Destination, register+f.Registers())}
}

// PortUnreachable rejects a packet with that ICMP error.
func (f Family) PortUnreachable() expr.Any {
	return &expr.Reject{Type: unix.NFT_REJECT_ICMP_UNREACH, Code: [...]uint8{3, 4}[f]}
}

// Prohibited rejects a packet with the ICMP error "administratively prohibited".
func (f Family) Prohibited() expr.Any {
	return &expr.Reject{Type: unix.NFT_REJECT_ICMP_UNREACH, Code: [...]uint8{13, 1}[f]}
}
