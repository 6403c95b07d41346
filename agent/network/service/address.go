package service

import (
	"net/netip"

	"github.com/shepherd-project/shepherd/agent/network/nft"
)

// IP is an IPv4 address. Each field of this type has a twin for IPv6, whose name ends in 6. Where a
// value has one address, the twin counts if it is valid. Methods such as Addr return either.
type IP [4]byte

// Join returns the address that a field and its twin hold.
func Join(ip IP, ip6 netip.Addr) netip.Addr {
	if ip6.IsValid() {
		return ip6
	}
	return netip.AddrFrom4(ip)
}

// Split returns the values of a field and its twin for an address.
func Split(ip netip.Addr) (IP, netip.Addr) {
	if ip.Is4() {
		return ip.As4(), netip.Addr{}
	}
	return IP{}, ip
}

// Append adds an address to the list of its family.
func Append(list []IP, list6 []netip.Addr, ip netip.Addr) ([]IP, []netip.Addr) {
	if ip.Is4() {
		return append(list, ip.As4()), list6
	}
	return list, append(list6, ip)
}

// Of returns the list of one family. The caller must not change it.
func Of(f nft.Family, list []IP, list6 []netip.Addr) (out []netip.Addr) {
	if f == nft.IPv6 {
		return list6
	}
	for _, ip := range list {
		out = append(out, netip.AddrFrom4(ip))
	}
	return out
}

// parse reads an address of either family. It refuses zones, and IPv4 addresses in the form of IPv6.
func parse(text string) (netip.Addr, bool) {
	ip, err := netip.ParseAddr(text)
	return ip, err == nil && ip.Zone() == "" && !ip.Is4In6()
}
