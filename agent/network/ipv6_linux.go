package network

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"slices"

	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/nft"
)

// This file has what IPv6 needs and IPv4 does not.

const (
	conf6 = "/proc/sys/net/ipv6/conf/"
	// minMTU6 is the smallest MTU of IPv6. The kernel turns IPv6 off on an interface with less.
	minMTU6 = 1280
)

var (
	// gateway6 is the next hop of pods. Like gateway, no interface has it.
	gateway6 = netip.MustParseAddr("fe80::1")
	// hairpin6 is the source that a pod sees when it reaches itself through a Service. It is from
	// the discard prefix (RFC 6666), because programs mishandle the zone of a link-local address.
	hairpin6 = netip.MustParseAddr("100::1")

	linkLocal6 = netip.MustParsePrefix("fe80::/10")
)

// checkIPv6 says why the node's pods cannot have IPv6. The caller is in the node's namespace.
func (m *Manager) checkIPv6() error {
	if m.cfg.MTU != 0 && m.cfg.MTU < minMTU6 {
		return fmt.Errorf("IPv6 needs an MTU of at least %d: raise --pod-mtu, which is %d", minMTU6, m.cfg.MTU)
	}
	disabled, err := readNumber(conf6 + "lo/disable_ipv6")
	if errors.Is(err, fs.ErrNotExist) || disabled != 0 {
		return errors.New("IPv6 is disabled on this machine: set the sysctl net.ipv6.conf.all.disable_ipv6 to 0, and boot without ipv6.disable=1")
	}
	return err
}

// Before Linux 6.17, only all/forwarding makes the kernel forward IPv6. Setting it also gives every
// interface the role of a router, which ignores router advertisements: a host would lose its default
// route and its addresses. So the agent gives the interfaces their roles back. That leaves
// all/forwarding on and default/forwarding off, by which it later tells its own setting from the owner's.

// forwardIPv6 turns forwarding on. The caller is in the node's namespace.
func forwardIPv6() error {
	if on, err := readNumber(conf6 + "all/forwarding"); err != nil || on != 0 {
		return err
	}
	entries, err := os.ReadDir(conf6)
	if err != nil {
		return err
	}
	var hosts, listeners []string
	for _, e := range entries {
		// An interface that has just gone is in neither list.
		if role, err := readNumber(conf6 + e.Name() + "/forwarding"); err == nil && role == 0 && e.Name() != "all" {
			hosts = append(hosts, e.Name())
			if accept, err := readNumber(conf6 + e.Name() + "/accept_ra"); err == nil && accept == 1 {
				listeners = append(listeners, e.Name())
			}
		}
	}
	set := func(names []string, key, value string) (err error) {
		for _, name := range names {
			if failed := writeSysctl(conf6+name+"/"+key, value); !isNotExist(failed) {
				err = errors.Join(err, failed)
			}
		}
		return err
	}
	// The switch deletes the advertised default routes of all interfaces whose accept_ra is not 2.
	if err = set(listeners, "accept_ra", "2"); err == nil {
		err = errors.Join(writeSysctl(conf6+"all/forwarding", "1"), set(hosts, "forwarding", "0"))
	}
	return errors.Join(err, set(listeners, "accept_ra", "1"))
}

// stopForwardingIPv6 undoes forwardIPv6, unless the owner has made a router of an interface.
func stopForwardingIPv6() error {
	entries, err := os.ReadDir(conf6)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil || slices.ContainsFunc(entries, func(e os.DirEntry) bool {
		role, _ := readNumber(conf6 + e.Name() + "/forwarding") // it may have just gone
		return role != 0 && e.Name() != "all"
	}) {
		return err
	}
	return writeSysctl(conf6+"all/forwarding", "0")
}

// enableIPv6 prepares the node's end of a pod's link, or the tunnel. It gets no link-local address,
// and the node learns nothing from what arrives there.
func enableIPv6(name string) error {
	for _, s := range [][2]string{{"accept_ra", "0"}, {"accept_redirects", "0"}, {"addr_gen_mode", "1"}, {"disable_ipv6", "0"}} {
		if err := writeSysctl(conf6+name+"/"+s[0], s[1]); err != nil {
			return err
		}
	}
	return nil
}

// noDiscovery drops the neighbour discovery of pods, with router advertisements and redirects, and
// what they send from link-local addresses. Both ends of their links have permanent neighbour
// entries. No rule concerns the discovery on other interfaces.
func (r *rules) noDiscovery() []nft.Rule {
	if r.family != nft.IPv6 {
		return nil
	}
	const routerSolicitation, redirect = 133, 137
	fromPod, drop := linkIs(expr.MetaKeyIIFNAME, linkPrefix), nft.Rule{&expr.Verdict{Kind: expr.VerdictDrop}}
	return []nft.Rule{
		slices.Concat(fromPod, addressIn(sourceAt, linkLocal6), drop),
		slices.Concat(fromPod, protocolIs(unix.IPPROTO_ICMPV6), nft.Rule{
			&expr.Payload{DestRegister: 8, Base: expr.PayloadBaseTransportHeader, Len: 1},
			&expr.Cmp{Op: expr.CmpOpGte, Register: 8, Data: []byte{routerSolicitation}},
			&expr.Cmp{Op: expr.CmpOpLte, Register: 8, Data: []byte{redirect}},
		}, drop),
	}
}

// hostAddress is one address without a subnet. It is usable at once: IPv6 would first look for a
// duplicate for a second.
func hostAddress(ip netip.Addr) *netlink.Addr {
	a := &netlink.Addr{IPNet: hostNet(ip)}
	if ip.Is6() {
		a.Flags = unix.IFA_F_NODAD | unix.IFA_F_NOPREFIXROUTE
	}
	return a
}
