package machine

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/network/listing"
)

// IPs returns the node IP, and then that of the other family if the node has one.
func (m *Machine) IPs() []netip.Addr {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.secondary.IsValid() && m.secondary.Is4() != m.ip.Is4() {
		return []netip.Addr{m.ip, m.secondary}
	}
	return []netip.Addr{m.ip}
}

// HostIPs is IPs for a pod's status. A new agent learns from its Node whether it needs a second IP. Until
// then, the pod keeps the one that it has.
func (m *Machine) HostIPs(reported []corev1.HostIP) []netip.Addr {
	sought := m.secondarySought.Load() // before the IPs, which are set first
	ips := m.IPs()
	if !sought && len(ips) == 1 && len(reported) == 2 && reported[0].IP == ips[0].String() {
		if ip, err := netip.ParseAddr(reported[1].IP); err == nil {
			return append(ips, ip)
		}
	}
	return ips
}

// RefreshSecondaryIP looks for a node IP of the other family, if one of the node's pod CIDRs has that
// family and no such IP is configured.
func (m *Machine) RefreshSecondaryIP(podCIDRs []string) error {
	defer m.secondarySought.Store(true)
	primary := m.IP()
	if m.cfg.SecondaryIP.IsValid() || !slices.ContainsFunc(podCIDRs, func(cidr string) bool { return strings.Contains(cidr, ":") == primary.Is4() }) {
		return nil
	}
	all, err := listing.Whole(func() ([]netlink.Addr, error) { return netlink.AddrList(nil, netlink.FAMILY_ALL) })
	if err != nil {
		return fmt.Errorf("list addresses: %w", err)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.secondary = pickSecondary(all, primary, m.secondary)
	return nil
}

// pickSecondary keeps the current IP while the host has it. A new one is a stable address on the
// interface of the primary IP, and no VIP: those are deprecated in IPv6, and a /32 in IPv4.
func pickSecondary(all []netlink.Addr, primary, current netip.Addr) (picked netip.Addr) {
	ipOf := func(a netlink.Addr) netip.Addr {
		ip, _ := netip.AddrFromSlice(a.IP)
		return ip.Unmap()
	}
	own := slices.IndexFunc(all, func(a netlink.Addr) bool { return ipOf(a) == primary })
	const unstable = unix.IFA_F_TEMPORARY | unix.IFA_F_DEPRECATED | unix.IFA_F_TENTATIVE | unix.IFA_F_DADFAILED
	for _, a := range all {
		ip := ipOf(a)
		switch ones, bits := a.Mask.Size(); {
		case ip.Is4() == primary.Is4():
		case ip == current:
			return current
		case own >= 0 && a.LinkIndex == all[own].LinkIndex && ip.IsGlobalUnicast() && a.Flags&unstable == 0 && (ip.Is6() || ones < bits):
			if !picked.IsValid() || ip.Less(picked) { // the same after a restart
				picked = ip
			}
		}
	}
	return picked
}
