package hostcheck

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/shepherd-project/shepherd/agent/network/listing"
	"github.com/shepherd-project/shepherd/cmd/internal/setting"
)

// neighbourTimeout lets the kernel send three requests.
const neighbourTimeout = 2500 * time.Millisecond

// ProbeVIP lists this machine's addresses, and asks its subnet who has ip. It uses ARP or neighbour
// discovery, to which a machine responds even if its firewall drops pings.
func ProbeVIP(ip netip.Addr) (report setting.VIPReport, err error) {
	node, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return report, fmt.Errorf("netlink: %w", err)
	}
	defer node.Close()
	list, err := listing.AddressesOf(netlink.FAMILY_ALL, node, nil)
	if err != nil {
		return report, fmt.Errorf("list addresses: %w", err)
	}
	links := map[netip.Prefix]int{}
	for _, a := range list {
		if own, ok := netip.AddrFromSlice(a.IP); ok && a.Scope == unix.RT_SCOPE_UNIVERSE {
			bits, _ := a.Mask.Size()
			prefix := netip.PrefixFrom(own.Unmap(), bits)
			report.Addresses, links[prefix] = append(report.Addresses, prefix), a.LinkIndex
		}
	}
	if subnet := report.Subnet(ip); subnet.IsValid() && !report.Has(ip) {
		if report.Neighbour, err = resolveNeighbour(node, links[subnet], ip); err != nil {
			return report, fmt.Errorf("look for %s in %s: %w", ip, subnet.Masked(), err)
		}
	}
	return report, nil
}

// resolveNeighbour returns the hardware address of the machine that responds for ip, or "".
func resolveNeighbour(node *netlink.Handle, link int, ip netip.Addr) (string, error) {
	find := func(states int) (*netlink.Neigh, error) {
		list, err := listing.Whole(func() ([]netlink.Neigh, error) { return node.NeighList(link, netlink.FAMILY_ALL) })
		for _, n := range list {
			if n.IP.Equal(ip.AsSlice()) && n.State&states != 0 {
				return &n, nil
			}
		}
		return nil, err
	}
	cached, err := find(netlink.NUD_REACHABLE | netlink.NUD_STALE | netlink.NUD_DELAY | netlink.NUD_PROBE)
	if cached != nil { // it may be that of a machine that has gone
		err = node.NeighDel(cached)
	}
	if err != nil && !errors.Is(err, unix.ENOENT) {
		return "", err
	}
	// NTF_USE makes the kernel resolve the address as if it had a packet to send.
	if err := node.NeighSet(&netlink.Neigh{LinkIndex: link, IP: ip.AsSlice(), Flags: netlink.NTF_USE}); err != nil {
		return "", err
	}
	var found *netlink.Neigh
	deadline := time.Now().Add(neighbourTimeout) // a check follows it, so that a busy machine misses no response
	err = wait.PollUntilContextCancel(context.Background(), 50*time.Millisecond, true, func(context.Context) (_ bool, err error) {
		found, err = find(netlink.NUD_REACHABLE | netlink.NUD_STALE | netlink.NUD_PERMANENT)
		return found != nil || time.Now().After(deadline), err
	})
	if found == nil {
		return "", err
	}
	return found.HardwareAddr.String(), nil
}
