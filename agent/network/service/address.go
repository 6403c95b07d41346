package service

import (
	"net/netip"

	"github.com/shepherd-project/shepherd/agent/network/nft"
)

// Of returns the addresses of one family.
func Of(f nft.Family, list []netip.Addr) (out []netip.Addr) {
	for _, ip := range list {
		if f.Has(ip) {
			out = append(out, ip)
		}
	}
	return out
}

// parse reads an address of either family. It refuses zones, and IPv4 addresses in the form of IPv6.
func parse(text string) (netip.Addr, bool) {
	ip, err := netip.ParseAddr(text)
	return ip, err == nil && ip.Zone() == "" && !ip.Is4In6()
}
