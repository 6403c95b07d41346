package dnssync

import (
	"net/netip"
	"os"
	"slices"

	"github.com/shepherd-project/shepherd/agent/internal/resolvconf"
)

// upstreams returns the configured servers, or else those of the host's files. It leaves out self,
// the node-local DNS server, which would forward to itself forever.
func upstreams(configured []netip.AddrPort, self netip.Addr, hostFiles ...string) (servers []netip.AddrPort) {
	if len(configured) > 0 {
		return configured
	}
	// The servers behind a local stub resolver come last: the stub may know more names than they
	// do, but it may also forward to the node-local DNS server.
	for _, name := range hostFiles {
		data, err := os.ReadFile(name)
		if err != nil {
			continue
		}
		found := resolvconf.Parse(string(data))
		for _, text := range found.Servers {
			if ip, err := netip.ParseAddr(text); err == nil && ip != self && !slices.Contains(servers, netip.AddrPortFrom(ip, 53)) {
				servers = append(servers, netip.AddrPortFrom(ip, 53))
			}
		}
		if len(servers) > 0 && !found.IsLocal() {
			break
		}
	}
	return servers
}
