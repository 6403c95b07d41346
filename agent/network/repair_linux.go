package network

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	rtnl "github.com/mdlayher/netlink"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// WatchHost calls changed whenever routes, rules, links, addresses or forwarding may need SyncRoutes,
// until ctx ends. Network managers remove what they do not know, and sysctl resets forwarding.
func (m *Manager) WatchHost(ctx context.Context, changed func()) error {
	const groups = unix.RTMGRP_LINK | unix.RTMGRP_IPV4_ROUTE | unix.RTMGRP_IPV6_ROUTE | 1<<(unix.RTNLGRP_IPV4_NETCONF-1) | 1<<(unix.RTNLGRP_IPV6_NETCONF-1)
	const ruleGroups = 1<<(unix.RTNLGRP_IPV4_RULE-1) | 1<<(unix.RTNLGRP_IPV6_RULE-1)
	c, err := rtnl.Dial(unix.NETLINK_ROUTE, &rtnl.Config{NetNS: m.nodeFD(), Groups: groups | ruleGroups})
	if err != nil {
		return fmt.Errorf("watch routes and links: %w", err)
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	for {
		changed() // before the subscription, or while its buffer was full
		err := receive(c, func(kind uint16, _ uint32, data []byte) (bool, error) {
			const protocolAt = 5                                                // in struct rtmsg
			unused := len(data) > 0 && data[0] == unix.AF_INET6 && !m.HasIPv6() // each message begins with its family
			if ours := kind == unix.RTM_NEWROUTE && len(data) > protocolAt && data[protocolAt] == routeProtocol; !ours && !unused {
				changed()
			}
			return false, nil
		})
		if ctx.Err() != nil {
			return nil
		}
		if !errors.Is(err, unix.ENOBUFS) {
			return fmt.Errorf("watch routes and links: %w", err)
		}
	}
}

// repair restores everything but the routes to other nodes.
func (m *Manager) repair(ctx context.Context, node *netlink.Handle, have []netlink.Route) error {
	var errs []error
	for _, s := range m.configured() {
		own := s.ipam.network()
		errs = append(errs, m.rejectUnused(own), s.setProbeAddresses(node, own), s.ensureSource(node, own), s.repairServices())
	}
	if errs == nil {
		return nil // the node has no pod CIDR yet
	}
	errs = append(errs, m.local.restore())
	for _, uid := range append(m.Pods(), dnsUID) {
		if err := m.repairPod(ctx, node, uid, have); err != nil && !isNotExist(err) {
			errs = append(errs, fmt.Errorf("repair the link of pod %s: %w", uid, err))
		}
	}
	return errors.Join(errs...)
}

func (s *stack) repairServices() error {
	s.tableMu.Lock()
	defer s.tableMu.Unlock()
	services := s.routed
	s.routed = netip.Prefix{}
	err := s.routeServices(services)
	if s.gatewayRouted {
		err = errors.Join(err, s.setGatewayRoute(true))
	}
	return err
}

// repairPod repairs the link of a pod or of the DNS server, and gives it the current MTU.
func (m *Manager) repairPod(ctx context.Context, node *netlink.Handle, uid string, have []netlink.Route) error {
	unlock, err := m.podLocks.lock(ctx, uid)
	if err != nil {
		return err
	}
	defer unlock()
	ips := m.PodIPs(uid)
	if uid == dnsUID && m.dnsAddress.IsValid() {
		ips = []netip.Addr{m.dnsAddress}
	}
	link, err := node.LinkByName(linkName(uid))
	if err != nil || len(ips) == 0 {
		return err
	}
	if mtu := m.podMTU(); link.Attrs().MTU != mtu {
		if err := setPodMTU(m.netnsPath(uid), mtu); err != nil {
			return err
		}
		if err := node.LinkSetMTU(link, mtu); err != nil {
			return err
		}
	}
	for _, ip := range ips {
		if !slices.ContainsFunc(have, func(r netlink.Route) bool { return r.LinkIndex == link.Attrs().Index && addrOf(r.Dst.IP) == ip }) {
			return m.nodeSide(node, uid, ips)
		}
	}
	return m.inNode(func() error { return setInterface(link.Attrs().Name, ips) })
}

func setPodMTU(path string, mtu int) error {
	ns, err := netns.GetFromPath(path)
	if err != nil {
		return err
	}
	defer ns.Close()
	pod, err := netlink.NewHandleAt(ns, unix.NETLINK_ROUTE)
	if err != nil {
		return err
	}
	defer pod.Close()
	eth, err := pod.LinkByName(podLink)
	if err != nil {
		return err
	}
	return pod.LinkSetMTU(eth, mtu)
}
