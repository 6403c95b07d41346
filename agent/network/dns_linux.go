package network

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"

	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"

	"github.com/shepherd-project/shepherd/agent/network/nft"
)

// The node-local DNS server listens in a network namespace of its own, which is linked to the node like
// a pod's. So port 53 of the node stays free for other DNS servers. Queries reach the namespace by a
// route, without NAT. Another server therefore never gets one, even while the nftables rules are missing.

// dnsUID stands for that namespace where a pod has its UID. Cleanup removes it with those of the pods.
const dnsUID = "cluster-dns"

// DNSNamespace ensures the network namespace that has the cluster DNS address, and returns its path. The
// zero address removes it. An address from SetLocal takes precedence until it is removed.
//
// reachable is false until this Manager has written the rules. Those of an earlier release drop the
// packets of pods to the namespace.
func (m *Manager) DNSNamespace(ctx context.Context, address netip.Addr) (path string, reachable bool, err error) {
	path = m.netnsPath(dnsUID)
	if err := m.setDNSAddress(ctx, path, address); err != nil {
		return "", false, fmt.Errorf("network namespace of the node-local DNS server: %w", err)
	}
	m.tableMu.Lock()
	defer m.tableMu.Unlock()
	return path, m.stackOf(address).policyPlan != nil, nil // each written table has a policy plan
}

func (m *Manager) setDNSAddress(ctx context.Context, path string, address netip.Addr) error {
	unlock, err := m.podLocks.lock(ctx, dnsUID)
	if err != nil {
		return err
	}
	defer unlock()
	node, err := m.handle()
	if err != nil {
		return fmt.Errorf("netlink: %w", err)
	}
	defer node.Close()
	if !address.IsValid() {
		m.dnsAddress = address
		return errors.Join(deleteLinkBy(node, linkName(dnsUID)), removeNetNS(path))
	}
	link, err := node.LinkByName(linkName(dnsUID))
	switch {
	case isNotExist(err):
	case err != nil:
		return err
	case m.dnsAddress == address && isNetNS(path):
		return nil // SyncRoutes repairs the rest
	default:
		if err := deleteLinkToOther(node, link, address); err != nil {
			return err
		}
	}
	m.dnsAddress = netip.Addr{}
	if err := ensureNetNS(path); err != nil {
		return err
	}
	if err := m.connect(dnsUID, path, []netip.Addr{address}); err != nil {
		return err
	}
	m.dnsAddress = address
	return nil
}

// deleteLinkToOther deletes a link, and so its routes, if it leads to another address than this one.
func deleteLinkToOther(node *netlink.Handle, link netlink.Link, address netip.Addr) error {
	routes, err := ownRoutes(node, nft.Families[:]...)
	if err != nil {
		return err
	}
	for _, r := range routes {
		if r.LinkIndex == link.Attrs().Index && addrOf(r.Dst.IP) != address {
			return deleteLinkBy(node, link.Attrs().Name)
		}
	}
	return nil
}

// DialFromPod connects to an IP and port from a pod's network namespace, so the packets take that pod's path.
func (m *Manager) DialFromPod(ctx context.Context, uid, protocol string, to netip.AddrPort) (conn net.Conn, err error) {
	ns, err := netns.GetFromPath(m.netnsPath(uid))
	if err != nil {
		return nil, fmt.Errorf("open the network namespace of pod %s: %w", uid, err)
	}
	defer ns.Close()
	err = inNetNS(ns, func() (err error) {
		conn, err = (&net.Dialer{}).DialContext(ctx, protocol, to.String())
		return err
	})
	return conn, err
}

// dnsLinkIs matches packets by the namespace's link, as their input or their output interface.
func dnsLinkIs(key expr.MetaKey) nft.Rule { return linkIs(key, linkName(dnsUID)+"\x00") }

// forwardDNS accepts queries and responses, so no NetworkPolicy cuts a pod off from the cluster's names.
// Chain asked has dropped the queries of other machines.
func (r *rules) forwardDNS() []nft.Rule {
	if len(r.plan.Left()) == 0 {
		return nil
	}
	accept := &expr.Verdict{Kind: expr.VerdictAccept}
	return []nft.Rule{append(dnsLinkIs(expr.MetaKeyOIFNAME), accept), append(dnsLinkIs(expr.MetaKeyIIFNAME), accept)}
}
