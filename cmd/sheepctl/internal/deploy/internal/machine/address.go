package machine

import (
	"context"
	"net"
	"slices"
)

// IsAt reports whether the machine has one of the names or addresses.
func (h *Host) IsAt(ctx context.Context, addresses ...string) bool {
	return slices.ContainsFunc(h.Addresses(ctx), func(own string) bool { return slices.Contains(addresses, own) })
}

// Addresses are what is known of the machine's names and addresses, also if it does not respond.
func (h *Host) Addresses(ctx context.Context) []string {
	switch {
	case h.Address != "" && !net.ParseIP(h.Address).IsLoopback(): // a tunnel would make all machines equal
		return []string{h.Key(), h.Address}
	case h.Port != "" || h.Address != "":
		return []string{h.Key()}
	}
	if h.resolved == nil {
		name := h.SSHHostname(ctx)
		ips := h.Link.lookUpHost(ctx, name) // a lost machine may have lost its DNS name too
		h.resolved = slices.DeleteFunc(append(ips, name), func(ip string) bool { return net.ParseIP(ip).IsLoopback() })
	}
	return append([]string{h.Key()}, h.resolved...)
}
