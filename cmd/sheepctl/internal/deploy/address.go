package deploy

import (
	"context"
	"net"
	"slices"
)

// isAt reports whether the machine has one of the names or addresses.
func (h *host) isAt(ctx context.Context, addresses ...string) bool {
	return slices.ContainsFunc(h.addresses(ctx), func(own string) bool { return slices.Contains(addresses, own) })
}

// addresses are what is known of the machine's names and addresses, also if it does not respond.
func (h *host) addresses(ctx context.Context) []string {
	switch {
	case h.address != "" && !net.ParseIP(h.address).IsLoopback(): // a tunnel would make all machines equal
		return []string{h.key(), h.address}
	case h.port != "" || h.address != "":
		return []string{h.key()}
	}
	if h.resolved == nil {
		name := h.sshHostname(ctx)
		ips := h.link.lookUpHost(ctx, name) // a lost machine may have lost its DNS name too
		h.resolved = slices.DeleteFunc(append(ips, name), func(ip string) bool { return net.ParseIP(ip).IsLoopback() })
	}
	return append([]string{h.key()}, h.resolved...)
}
