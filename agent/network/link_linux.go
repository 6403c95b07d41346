package network

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/listing"
	"github.com/shepherd-project/shepherd/agent/network/nft"
)

// connect links the pod's namespace to the node. It is idempotent.
func (m *Manager) connect(uid, path string, ips []netip.Addr) error {
	ns, err := netns.GetFromPath(path)
	if err != nil {
		return err
	}
	defer ns.Close()
	pod, err := netlink.NewHandleAt(ns, unix.NETLINK_ROUTE)
	if err != nil {
		return fmt.Errorf("netlink in the pod: %w", err)
	}
	defer pod.Close()
	node, err := m.handle()
	if err != nil {
		return fmt.Errorf("netlink: %w", err)
	}
	defer node.Close()
	if err := m.ensurePair(node, pod, ns, uid); err != nil {
		return err
	}
	if err := podSide(pod, uid, ips); err != nil {
		return fmt.Errorf("pod's side: %w", err)
	}
	if err := m.nodeSide(node, uid, ips); err != nil {
		return fmt.Errorf("node's side: %w", err)
	}
	return awaitLink(pod, ips)
}

// linkUpTimeout limits the wait for a new link. A slower link still works, but loses its first packets.
const linkUpTimeout = time.Second

// awaitLink waits until the pod's link is operational. That happens a moment after both ends are set up,
// and earlier packets are dropped. A lost DNS query costs a program five seconds. The local route of an
// IPv6 address also appears a moment late.
func awaitLink(pod *netlink.Handle, ips []netip.Addr) error {
	pending := func(ip netip.Addr) bool {
		routes, err := pod.RouteGet(ip.AsSlice())
		return err != nil || len(routes) == 0 || routes[0].Type != unix.RTN_LOCAL
	}
	for end := time.Now().Add(linkUpTimeout); time.Now().Before(end); time.Sleep(time.Millisecond) {
		link, err := pod.LinkByName(podLink)
		if err != nil {
			return fmt.Errorf("state of the pod's link: %w", err)
		}
		if link.Attrs().OperState == netlink.OperUp && !slices.ContainsFunc(ips, pending) {
			return nil
		}
	}
	return nil
}

// ensurePair makes the veth pair with one end in the pod. A pair of which
// only the node's end can be seen belongs to a namespace that is gone.
func (m *Manager) ensurePair(node, pod *netlink.Handle, ns netns.NsHandle, uid string) error {
	_, hostErr := node.LinkByName(linkName(uid))
	_, podErr := pod.LinkByName(podLink)
	if hostErr == nil && podErr == nil {
		return nil
	}
	if hostErr == nil {
		if err := m.deleteLink(linkName(uid)); err != nil {
			return err
		}
	}
	mtu := m.podMTU()
	veth := &netlink.Veth{
		LinkAttrs:        netlink.LinkAttrs{Name: linkName(uid), MTU: mtu, HardwareAddr: hardwareAddr(uid, 0), TxQLen: 1000},
		PeerName:         podLink,
		PeerHardwareAddr: hardwareAddr(uid, 1),
		PeerNamespace:    netlink.NsFd(ns),
		PeerMTU:          uint32(mtu),
	}
	if err := node.LinkAdd(veth); err != nil {
		return fmt.Errorf("create veth pair: %w", err)
	}
	return nil
}

func podSide(pod *netlink.Handle, uid string, ips []netip.Addr) error {
	lo, err := pod.LinkByName("lo")
	if err != nil {
		return err
	}
	if err := pod.LinkSetUp(lo); err != nil {
		return err
	}
	eth, err := pod.LinkByName(podLink)
	if err != nil {
		return err
	}
	if err := pod.LinkSetUp(eth); err != nil {
		return err
	}
	for _, ip := range ips {
		if err := podAddress(pod, eth, uid, ip); err != nil {
			return fmt.Errorf("%s: %w", ip, err)
		}
	}
	return nil
}

// podAddress gives the pod an address, and the default route of its family.
func podAddress(pod *netlink.Handle, eth netlink.Link, uid string, ip netip.Addr) error {
	if err := pod.AddrReplace(eth, hostAddress(ip)); err != nil {
		return fmt.Errorf("set address: %w", err)
	}
	next := [...]netip.Addr{gateway, gateway6}[nft.FamilyOf(ip)]
	if err := pod.NeighSet(neighbour(eth, next, hardwareAddr(uid, 0))); err != nil {
		return fmt.Errorf("set neighbour: %w", err)
	}
	def := &netlink.Route{LinkIndex: eth.Attrs().Index, Gw: next.AsSlice()}
	if ip.Is4() { // gateway6 is link-local
		def.Src = ip.AsSlice()
		if err := pod.RouteReplace(&netlink.Route{LinkIndex: eth.Attrs().Index, Dst: hostNet(gateway), Scope: netlink.SCOPE_LINK}); err != nil {
			return fmt.Errorf("set route to the gateway: %w", err)
		}
	}
	if err := pod.RouteReplace(def); err != nil {
		return fmt.Errorf("set default route: %w", err)
	}
	return nil
}

func (m *Manager) nodeSide(node *netlink.Handle, uid string, ips []netip.Addr) error {
	link, err := node.LinkByName(linkName(uid))
	if err != nil {
		return err
	}
	if err := m.inNode(func() error { return setInterface(link.Attrs().Name, ips) }); err != nil {
		return err
	}
	// Both ends have permanent neighbour entries. With ARP on, a pod could fill the node's neighbour
	// table, and cut the node off from other machines.
	if err := node.LinkSetARPOff(link); err != nil {
		return fmt.Errorf("turn ARP off: %w", err)
	}
	if err := node.LinkSetUp(link); err != nil {
		return err
	}
	for _, ip := range ips {
		if err := node.NeighSet(neighbour(link, ip, hardwareAddr(uid, 1))); err != nil {
			return fmt.Errorf("set neighbour: %w", err)
		}
		route := &netlink.Route{LinkIndex: link.Attrs().Index, Dst: hostNet(ip), Scope: netlink.SCOPE_LINK, Protocol: routeProtocol}
		if err := node.RouteReplace(route); err != nil {
			return fmt.Errorf("set route to the pod: %w", err)
		}
	}
	return nil
}

func neighbour(link netlink.Link, ip netip.Addr, mac net.HardwareAddr) *netlink.Neigh {
	return &netlink.Neigh{LinkIndex: link.Attrs().Index, State: netlink.NUD_PERMANENT, IP: ip.AsSlice(), HardwareAddr: mac}
}

// hostNet is the network of one address.
func hostNet(ip netip.Addr) *net.IPNet {
	return &net.IPNet{IP: ip.AsSlice(), Mask: net.CIDRMask(ip.BitLen(), ip.BitLen())}
}

// setInterface opens an interface for the families of these addresses, and closes it for the other:
// that one may have no rules. IPv4 forwarding is turned on for the interface, never for the host. The
// caller is in the node's namespace.
func setInterface(name string, ips []netip.Addr) error {
	has4 := slices.ContainsFunc(ips, netip.Addr.Is4)
	err := setForwarding(name, has4)
	if !has4 { // IPv4 cannot be disabled, but no IPv4 route leads back here
		err = errors.Join(err, writeSysctl("/proc/sys/net/ipv4/conf/"+name+"/rp_filter", "1"))
	}
	if slices.ContainsFunc(ips, netip.Addr.Is6) {
		return errors.Join(err, enableIPv6(name))
	}
	return errors.Join(err, writeSysctl(conf6+name+"/disable_ipv6", "1"))
}

func setForwarding(name string, on bool) error {
	value := "0"
	if on {
		value = "1"
	}
	return writeSysctl("/proc/sys/net/ipv4/conf/"+name+"/forwarding", value)
}

// writeSysctl leaves alone what is set already: /proc/sys may be read-only.
func writeSysctl(path, value string) error {
	old, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) && strings.HasPrefix(path, "/proc/sys/net/ipv6/") {
		return nil // a kernel without IPv6
	}
	if err == nil && strings.TrimSpace(string(old)) == value {
		return nil
	}
	if err := os.WriteFile(path, []byte(value), 0o644); err != nil {
		return fmt.Errorf("set %s: %w", path, err)
	}
	return nil
}

func (m *Manager) deleteLink(name string) error {
	node, err := m.handle()
	if err != nil {
		return fmt.Errorf("netlink: %w", err)
	}
	defer node.Close()
	return deleteLinkBy(node, name)
}

func deleteLinkBy(node *netlink.Handle, name string) error {
	link, err := node.LinkByName(name)
	if isNotExist(err) {
		return nil
	}
	if err != nil {
		return err
	}
	if err := node.LinkDel(link); err != nil && !isNotExist(err) {
		return err
	}
	return nil
}

// Traffic is what a pod has received and sent over its link.
type Traffic struct{ Received, Sent Packets }

// Packets are those of one direction.
type Packets struct{ Bytes, Packets, Dropped uint64 }

// Traffic returns the link statistics of all pods by UID, except host network pods.
func (m *Manager) Traffic() (map[string]Traffic, error) {
	node, err := m.handle()
	if err != nil {
		return nil, fmt.Errorf("netlink: %w", err)
	}
	defer node.Close()
	links, err := listing.Whole(node.LinkList)
	if err != nil {
		return nil, fmt.Errorf("list links: %w", err)
	}
	byName := map[string]*netlink.LinkStatistics{}
	for _, l := range links {
		byName[l.Attrs().Name] = l.Attrs().Statistics
	}
	out := map[string]Traffic{}
	for _, uid := range m.Pods() {
		if s := byName[linkName(uid)]; s != nil { // what the node receives there the pod has sent
			out[uid] = Traffic{Received: Packets{s.TxBytes, s.TxPackets, s.TxDropped}, Sent: Packets{s.RxBytes, s.RxPackets, s.RxDropped}}
		}
	}
	return out, nil
}

// removeStrayLinks removes every link that has the name of a pod's.
func (m *Manager) removeStrayLinks() error {
	node, err := m.handle()
	if err != nil {
		return fmt.Errorf("netlink: %w", err)
	}
	defer node.Close()
	links, err := listing.Whole(node.LinkList)
	if err != nil {
		return fmt.Errorf("list links: %w", err)
	}
	var errs []error
	for _, l := range links {
		if IsPodLink(l) {
			errs = append(errs, deleteLinkBy(node, l.Attrs().Name))
		}
	}
	return errors.Join(errs...)
}

// IsPodLink reports whether an interface is the node's end of a pod's veth pair.
func IsPodLink(l netlink.Link) bool {
	name := l.Attrs().Name
	return l.Type() == "veth" && strings.HasPrefix(name, linkPrefix) && len(name) == unix.IFNAMSIZ-1
}
