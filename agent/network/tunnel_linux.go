package network

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/wgctrl"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/shepherd-project/shepherd/agent/network/listing"
	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/api/base/atomicfile"
)

const (
	tunnelLink = "shepherd-wg"
	tunnelPort = 9877
	// tunnelOverhead is what IPv4, UDP and WireGuard add to a packet, in bytes. IPv6 adds more.
	tunnelOverhead, tunnelOverhead6 = 60, 80
)

// errNoWireGuard is returned where the kernel has none.
var errNoWireGuard = errors.New("this machine's kernel has no WireGuard: Linux 5.6 or newer with the module wireguard has it")

// tunnel is this node's WireGuard interface. Only SyncRoutes changes it, and other goroutines may read what it advertises.
type tunnel struct {
	*nodeNamespace
	keyFile string
	// podCIDR returns the node's own. It is invalid for a family without one.
	podCIDR func(nft.Family) netip.Prefix
	// steers reports whether open connections would survive a move into the tunnel. It takes tableMu.
	steers func() bool

	// These belong to SyncRoutes.
	since  map[string]time.Time // when each node behind a router was first seen
	proven provenPeers

	sources atomic.Pointer[map[netip.Addr]netip.Addr] // see TunnelSources

	mu    sync.Mutex // no other lock is taken while it is held
	offer string     // to other nodes; "" while no node needs one
	port  uint16     // 0 while there is no interface
}

// TunnelOffer returns this node's WireGuard annotation, or "" while no node needs a tunnel. SyncRoutes
// updates it.
func (m *Manager) TunnelOffer() string {
	offer, _ := m.tunnel.advertised()
	return offer
}

func (t *tunnel) advertised() (offer string, port uint16) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.offer, t.port
}

// addresses returns those of the interface: one for each pod CIDR of the node.
func (t *tunnel) addresses() (ips []netip.Addr) {
	for _, f := range nft.Families {
		if cidr := t.podCIDR(f); cidr.IsValid() {
			ips = append(ips, routedAddress(cidr))
		}
	}
	return ips
}

// tunnelNode is a node that needs a tunnel, and how packets to it leave.
type tunnelNode struct {
	*path
	hop    hop
	needed bool // its pods cannot be reached without the tunnel
	routed bool // through the tunnel already
	direct bool // it has a plain route
}

// tunnelledCIDRs are the destinations of the routes into the tunnel.
func tunnelledCIDRs(node *netlink.Handle, have []netlink.Route) map[string]bool {
	out := map[string]bool{}
	if link, err := node.LinkByName(tunnelLink); err == nil {
		for _, r := range have {
			if r.LinkIndex == link.Attrs().Index {
				out[r.Dst.String()] = true
			}
		}
	}
	return out
}

// sync gives the tunnel exactly the remote nodes as peers, and notes the outcome in their paths. all has the other nodes too.
func (t *tunnel) sync(node *netlink.Handle, all []NodeRoute, remote []tunnelNode, have []netlink.Route) error {
	t.setSources(all)
	return errors.Join(t.proven.load(), t.syncLink(node, remote, have), t.proven.save(all))
}

func (t *tunnel) syncLink(node *netlink.Handle, remote []tunnelNode, have []netlink.Route) error {
	if len(remote) == 0 {
		t.mu.Lock()
		t.port = 0
		t.mu.Unlock()
		t.since = nil
		return errors.Join(steer(node, nil), deleteLinkBy(node, tunnelLink)) // with its routes
	}
	if len(t.addresses()) == 0 {
		return nil // this node has no pods yet
	}
	link, plan, err := t.open(node, remote)
	if err != nil {
		return noteTunnelFailure(remote, err)
	}
	var errs []error
	var reached []NodeRoute
	var encrypted []tunnelNode
	for _, f := range remote {
		_, peer := plan.reached[f.Name]
		works := plan.alive[f.Name]
		if f.encrypts() {
			works = peer && t.prove(f, works)
			f.awaitsHandshake = peer && !works
			if works {
				encrypted = append(encrypted, f)
			} else {
				f.unencrypted = cmp.Or(plan.problems[f.Name], noHandshake)
			}
		}
		// An on-link node keeps its plain route until the handshake.
		keepsPlainRoute := f.onLink && !f.routed && !works
		if f.tunnel = peer && !keepsPlainRoute; f.tunnel {
			f.mtu, reached = link.Attrs().MTU, append(reached, f.NodeRoute)
		}
		dependsOnTunnel := f.needed || f.tunnel
		if problem := plan.problems[f.Name]; problem != "" && dependsOnTunnel {
			f.err = problem
			errs = append(errs, fmt.Errorf("no tunnel to the pods of node %s: %s", f.Name, problem))
		}
	}
	// The exceptions come first, so that no packet of theirs takes the new routes.
	err = t.inNode(func() error { return passReversePathFilter(encrypted) })
	if err = errors.Join(err, steer(node, t.steeringRoutes(link.Attrs(), encrypted))); err != nil {
		for _, f := range encrypted {
			f.unencrypted = "replicated volumes may bypass the tunnel: " + err.Error()
		}
	}
	return errors.Join(append(errs, err, t.syncRoutes(node, link, reached, have))...)
}

// noteTunnelFailure leaves the routes as they are. It returns an error only if some node's pods depend on the tunnel.
func noteTunnelFailure(remote []tunnelNode, err error) error {
	var cutOff []tunnelNode
	for _, f := range remote {
		f.tunnel = f.routed
		if f.needed || f.routed {
			f.err, cutOff = err.Error(), append(cutOff, f)
		}
		if f.encrypts() && !f.routed {
			f.unencrypted = err.Error()
		}
	}
	if len(cutOff) == 0 {
		return nil
	}
	return fmt.Errorf("no tunnel to the pods of %s: %w", someNames(nodeNames(cutOff)), err)
}

func (t *tunnel) open(node *netlink.Handle, remote []tunnelNode) (netlink.Link, *tunnelPlan, error) {
	network, err := networkOf(node, remote[0].hop.source)
	if err != nil {
		return nil, nil, err
	}
	link, err := t.ensureLink(node, remote)
	if errors.Is(err, errNoWireGuard) {
		t.advertise(offer{network: network})
	}
	if err != nil {
		return nil, nil, err
	}
	plan, err := t.syncPeers(network, remote)
	return link, plan, err
}

// syncPeers configures the other nodes' keys in the kernel, and advertises this node's.
func (t *tunnel) syncPeers(network netip.Prefix, remote []tunnelNode) (plan *tunnelPlan, err error) {
	key, err := tunnelKey(t.keyFile)
	if err != nil {
		return nil, err
	}
	now, since := time.Now(), map[string]time.Time{}
	nodes := make([]NodeRoute, len(remote))
	for i, f := range remote {
		nodes[i], since[f.Name] = f.NodeRoute, now
		if first, known := t.since[f.Name]; known {
			since[f.Name] = first
		}
	}
	t.since = since
	return plan, t.withWireGuard(func(c *wgctrl.Client) error {
		device, err := c.Device(tunnelLink)
		if err != nil {
			return err
		}
		t.advertise(offer{network: network, key: key.PublicKey(), port: uint16(device.ListenPort)})
		plan = planTunnel(now, nodes, device.Peers, since)
		change := wgtypes.Config{Peers: plan.peers}
		if device.PrivateKey != key {
			change.PrivateKey = &key
		}
		if change.PrivateKey == nil && len(change.Peers) == 0 {
			return nil
		}
		return c.ConfigureDevice(tunnelLink, change)
	})
}

// ensureLink creates the interface. Its address is routedAddress, which no pod gets. The node sends from
// it, so that replies return through the tunnel.
func (t *tunnel) ensureLink(node *netlink.Handle, remote []tunnelNode) (netlink.Link, error) {
	mtu, overhead := remote[0].mtu, tunnelOverhead
	hasIPv6 := t.podCIDR(nft.IPv6).IsValid()
	for _, f := range remote {
		if mtu = min(mtu, f.mtu); f.NodeIP.Is6() || hasIPv6 { // a dual-stack peer may choose either family
			overhead = tunnelOverhead6
		}
	}
	if mtu -= overhead; hasIPv6 {
		mtu = max(mtu, minMTU6) // the outer packets are fragmented
	}
	link, err := node.LinkByName(tunnelLink)
	if isNotExist(err) {
		err = node.LinkAdd(&netlink.Wireguard{LinkAttrs: netlink.LinkAttrs{Name: tunnelLink, MTU: mtu}})
		if errors.Is(err, unix.EOPNOTSUPP) {
			return nil, errNoWireGuard
		}
		if err == nil {
			link, err = node.LinkByName(tunnelLink)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("interface %s: %w", tunnelLink, err)
	}
	if link.Attrs().MTU != mtu {
		if err := node.LinkSetMTU(link, mtu); err != nil {
			return nil, fmt.Errorf("MTU %d of interface %s: %w", mtu, tunnelLink, err)
		}
		link.Attrs().MTU = mtu
	}
	ips := t.addresses()
	if err := t.inNode(func() error { return setInterface(tunnelLink, ips) }); err != nil {
		return nil, err
	}
	for _, ip := range ips {
		if err := node.AddrReplace(link, hostAddress(ip)); err != nil {
			return nil, fmt.Errorf("address of interface %s: %w", tunnelLink, err)
		}
	}
	return link, t.setUp(node, link)
}

// setUp brings the interface up, on any free port if the default one is in use.
func (t *tunnel) setUp(node *netlink.Handle, link netlink.Link) error {
	if link.Attrs().RawFlags&unix.IFF_UP != 0 {
		return nil
	}
	err := unix.EADDRINUSE
	for _, port := range []int{tunnelPort, 0} {
		configure := func(c *wgctrl.Client) error { return c.ConfigureDevice(tunnelLink, wgtypes.Config{ListenPort: &port}) }
		if failure := t.withWireGuard(configure); failure != nil {
			return failure
		}
		up := node.LinkSetUp(link)
		if !errors.Is(up, err) {
			return up
		}
	}
	return err
}

func (t *tunnel) syncRoutes(node *netlink.Handle, link netlink.Link, reached []NodeRoute, have []netlink.Route) error {
	var errs []error
	index := link.Attrs().Index
	wanted := map[string]bool{}
	for _, r := range reached {
		dst := prefixNet(r.PodCIDR)
		wanted[dst.String()] = true
		there := func(h netlink.Route) bool { return h.LinkIndex == index && h.Dst.String() == dst.String() }
		if slices.ContainsFunc(have, there) {
			continue
		}
		source := routedAddress(t.podCIDR(nft.FamilyOf(r.PodCIDR.Addr())))
		route := &netlink.Route{LinkIndex: index, Dst: dst, Src: source.AsSlice(), Scope: netlink.SCOPE_LINK, Protocol: routeProtocol}
		if err := node.RouteReplace(route); err != nil {
			errs = append(errs, fmt.Errorf("route to %s through %s: %w", r.PodCIDR, tunnelLink, err))
		}
	}
	for _, h := range have {
		if h.LinkIndex != index || wanted[h.Dst.String()] {
			continue
		}
		if err := node.RouteDel(&h); err != nil && !isNotExist(err) {
			errs = append(errs, fmt.Errorf("remove route to %s: %w", h.Dst, err))
		}
	}
	return errors.Join(errs...)
}

// withWireGuard calls fn with a WireGuard client in the node's namespace.
func (t *tunnel) withWireGuard(fn func(*wgctrl.Client) error) error {
	var c *wgctrl.Client
	err := t.inNode(func() (err error) {
		c, err = wgctrl.New()
		return err
	})
	if err != nil {
		return err
	}
	return errors.Join(fn(c), c.Close())
}

// tunnelKey is this node's private key. It is made here and never leaves. A new one does no harm:
// the other nodes learn of it.
func tunnelKey(path string) (key wgtypes.Key, err error) {
	text, err := atomicfile.Read(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return key, fmt.Errorf("read this node's WireGuard key: %w", err)
	}
	if text != "" {
		if key, err = wgtypes.ParseKey(text); err != nil {
			return key, fmt.Errorf("%s holds no WireGuard key (remove it to generate a new one): %w", path, err)
		}
		return key, nil
	}
	if key, err = wgtypes.GeneratePrivateKey(); err != nil {
		return key, fmt.Errorf("generate a WireGuard key: %w", err)
	}
	if err := atomicfile.Save(path, []byte(key.String()+"\n"), 0o600); err != nil {
		return key, fmt.Errorf("save this node's WireGuard key: %w", err)
	}
	return key, nil
}

func (t *tunnel) advertise(o offer) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.offer, t.port = o.String(), o.port
}

// networkOf is the network on which the machine has the address.
func networkOf(node *netlink.Handle, addr netip.Addr) (netip.Prefix, error) {
	list, err := listing.AddressesOf(netlink.FAMILY_ALL, node, nil)
	if err != nil {
		return netip.Prefix{}, fmt.Errorf("list addresses: %w", err)
	}
	for _, a := range list {
		if a.IP.Equal(addr.AsSlice()) {
			bits, _ := a.Mask.Size()
			return netip.PrefixFrom(addr, bits).Masked(), nil
		}
	}
	return netip.Prefix{}, fmt.Errorf("no interface has the address %s any more", addr)
}

func nodeNames(remote []tunnelNode) (names []string) {
	for _, f := range remote {
		names = append(names, f.Name)
	}
	return slices.Compact(names)
}

// someNames lists names for a message.
func someNames(names []string) string {
	const most = 20
	if more := len(names) - most; more > 0 {
		return fmt.Sprintf("%s and %d more nodes", strings.Join(names[:most], ", "), more)
	}
	return strings.Join(names, ", ")
}

// logRoutes logs which nodes are reached directly and which by WireGuard, when that changes.
func (m *Manager) logRoutes(paths []*path) {
	var direct, remote, unencrypted []string
	for _, p := range paths {
		if p.unencrypted != "" {
			unencrypted = append(unencrypted, p.Name)
		}
		if p.tunnel {
			remote = append(remote, p.Name)
		} else if p.onLink {
			direct = append(direct, p.Name)
		}
	}
	slices.Sort(direct)
	slices.Sort(remote)
	fields := []any{"plain", someNames(slices.Compact(direct)), "wireguard", someNames(slices.Compact(remote))}
	if len(unencrypted) > 0 {
		slices.Sort(unencrypted)
		fields = append(fields, "public_but_unencrypted", someNames(slices.Compact(unencrypted)))
	}
	if summary := fmt.Sprint(fields...); summary != m.loggedRoutes {
		m.loggedRoutes = summary
		m.logger.Info("routes to the pods of other nodes", fields...)
	}
}
