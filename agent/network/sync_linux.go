package network

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/agent/network/policy"
	"github.com/shepherd-project/shepherd/agent/network/service"
)

// Services knows the cluster's Services.
type Services interface {
	// Plan returns the node's Service plan, and the version of its inputs. The plan is nil if the version
	// equals since. The version is 0 until the Services are known.
	Plan(node *service.Node, since uint64) (plan *service.Plan, version uint64)
	// Range returns the service CIDR, which is invalid while it is unknown.
	Range() netip.Prefix
}

// DualStackServices is Services with a CIDR for each family.
type DualStackServices interface {
	Services
	// Ranges lists those that are known.
	Ranges() []netip.Prefix
}

// Policies knows the cluster's NetworkPolicies.
type Policies interface {
	// Plan returns the policy plan for the node's pods, whose addresses are given by UID and are of one
	// family. It is nil until the policies are known, and the same pointer while nothing changes.
	Plan(pods map[string]netip.Addr) *policy.Plan
}

// UsePolicies has the node enforce policies, from the next sync on.
func (m *Manager) UsePolicies(p Policies) {
	m.tableMu.Lock()
	defer m.tableMu.Unlock()
	m.policies = p
}

// DNSFilter is the part of the node-local DNS server that enforces NetworkPolicies.
type DNSFilter interface {
	// Restrict lets exactly these clients resolve only the cluster's names. That applies when it returns.
	Restrict(clients []netip.Addr) error
}

// UseDNSFilter has the node enforce policies on DNS queries too, from the next sync on.
func (m *Manager) UseDNSFilter(f DNSFilter) {
	m.tableMu.Lock()
	defer m.tableMu.Unlock()
	m.dnsFilter = f
}

// UseServices enables Service load balancing, from the next sync on.
func (m *Manager) UseServices(s Services) {
	m.tableMu.Lock()
	defer m.tableMu.Unlock()
	m.services = s
}

// SyncRules reads the machine's addresses and bridges, and then does what SyncServices does. It restores
// what another program has removed. If nothing has changed, it costs a few netlink queries.
func (m *Manager) SyncRules(ctx context.Context) error {
	m.tableMu.Lock()
	defer m.tableMu.Unlock()
	for _, s := range m.configured() {
		if err := s.inspect(); err != nil {
			return err
		}
	}
	var err error
	if m.bridges, err = m.listBridges(); err != nil {
		return err
	}
	_, err = m.syncLocked(ctx)
	m.tuning.apply()
	return errors.Join(err, m.checkConntrackCapacity(ctx))
}

// SyncServices updates the nftables rules for Services, masquerading and NetworkPolicies.
//
// Invariant: the table is never written from partial information. Until the pod CIDR, the other nodes, the
// Services and the policies are all known, the previous agent's rules stay. Otherwise a restart would
// interrupt Services, and lift the isolation of running pods.
func (m *Manager) SyncServices(ctx context.Context) error {
	_, err := m.Enforce(ctx)
	return err
}

// Enforce is SyncServices, and also reports whether the rules are now current.
func (m *Manager) Enforce(ctx context.Context) (done bool, err error) {
	m.tableMu.Lock()
	defer m.tableMu.Unlock()
	return m.syncLocked(ctx)
}

func (m *Manager) syncLocked(ctx context.Context) (done bool, err error) {
	stacks := m.configured()
	if len(stacks) == 0 || !m.nodesKnown || ctx.Err() != nil {
		return false, ctx.Err()
	}
	done = true
	for _, s := range stacks {
		synced, failed := s.syncTable()
		done, err = done && synced, errors.Join(err, failed)
	}
	if !done {
		return false, err
	}
	if failed := m.restrictDNSLocked(stacks); failed != nil {
		return false, errors.Join(err, failed)
	}
	return true, err
}

// restrictDNSLocked gives the DNS filter the pods of the policy plans that the tables have.
func (m *Manager) restrictDNSLocked(stacks []*stack) error {
	if m.dnsFilter == nil || m.policies == nil {
		return nil
	}
	var clients []netip.Addr
	for _, s := range stacks {
		clients = append(clients, s.policyPlan.ClusterNamesOnly...)
	}
	return m.dnsFilter.Restrict(clients)
}

func (s *stack) syncTable() (done bool, err error) {
	own := s.ipam.network()
	if !own.IsValid() { // since configured was called
		return false, nil
	}
	r := planRules(own, s.nodes, s.cfg.MasqueradeExempt, s.router)
	r.nodeAddresses = s.nodeAddresses
	_, port := s.tunnel.advertised()
	r.usesRoutedAddress = port != 0 || slices.Contains(s.addresses, routedAddress(own))
	r.localPods, r.bridges, r.noFIB, r.blocked = s.ipam.addresses(), s.bridges, s.noFIB, s.blockedPods()
	r.tunnelPort, r.noFirewall, r.proxyPorts = port, s.noFirewall.Load(), s.listProxyPorts()
	r.replicaPeers, r.isolated = s.listReplicaPeers(), s.cfg.Isolated
	r.steers = port != 0 && len(s.TunnelSources()) > 0
	if s.services != nil {
		ports := s.ipam.hostPorts()
		if !slices.Equal(ports, s.ports) {
			s.ports, s.version = ports, 0
		}
		plan, version := s.services.Plan(s.serviceNode(s.family), s.version)
		if version == 0 {
			return false, nil
		}
		if plan != nil {
			s.plan, s.version = plan, version
			s.hostTargets = hostTargetsOf(plan, r.pods)
		}
		r.services, r.plan = s.serviceRange(), s.plan
	}
	if s.policies != nil {
		if r.policies = s.policies.Plan(s.ipam.pods()); r.policies == nil {
			return false, nil
		}
	}
	r.resetFlows, r.keepalives, r.hostTargets = s.resets.named, s.resets.keepalives, s.hostTargets
	_, err = s.writer().Sync(r.table())
	if errors.Is(err, unix.ENOENT) && !s.noFIB {
		r.noFIB = true
		if _, err = s.writer().Sync(r.table()); err == nil {
			s.noFIB = true
			s.logger.Warn("pods can spoof source IPs: the kernel lacks nft_fib_ipv4 or nft_fib_ipv6 (CONFIG_NFT_FIB_IPV4, CONFIG_NFT_FIB_IPV6)", "family", s.family)
		}
	}
	if err != nil {
		return false, fmt.Errorf("pods cannot reach Services or external addresses: %w", err)
	}
	s.policyPlan, s.steers = r.policies, r.steers
	if !s.gatewayRouted && len(r.loopbackPorts()) > 0 {
		if err := s.setGatewayRoute(true); err != nil {
			return true, err
		}
		s.gatewayRouted = true
	}
	return true, errors.Join(s.routeServices(r.services), s.pruneSessions(), s.syncConntrack(), s.syncResets(&r))
}

// syncConntrack deletes the conntrack entries that the current plan makes stale. The first call checks all
// entries, because endpoints may have been removed while no agent ran.
func (s *stack) syncConntrack() error {
	if s.plan == s.conntrackPlan {
		return nil
	}
	var moved []service.Front
	if s.conntrackPlan != nil {
		moved = service.Moved(s.conntrackPlan, s.plan)
	}
	if s.conntrackPlan == nil || len(moved) > 0 {
		if err := s.deleteStaleFlows(s.conntrackPlan, s.plan, moved); err != nil {
			return err
		}
	}
	s.conntrackPlan = s.plan
	return nil
}

// Close gives up the ownership of the nftables tables, whose rules stay. An exit alone would not do that while one of
// the process's threads waits for a frozen file system, and the next agent could then write no rule.
func (m *Manager) Close() (errs error) {
	m.tableMu.Lock()
	defer m.tableMu.Unlock()
	for _, s := range m.stacks() {
		if s.table != nil {
			errs = errors.Join(errs, s.table.Close())
		}
	}
	return errs
}

// writer is created lazily, because tests set the node's namespace after New.
func (s *stack) writer() *nft.Writer {
	if s.table == nil && s.family == nft.IPv4 {
		s.table = nft.NewWriter(tableName, s.nodeFD())
	} else if s.table == nil {
		s.table = s.v4.writer().Sibling(s.family)
	}
	return s.table
}

// inspect reads the machine's addresses and its role.
func (s *stack) inspect() error {
	router, err := s.isRouter()
	if err != nil {
		return err
	}
	node, err := s.handle()
	if err != nil {
		return fmt.Errorf("netlink: %w", err)
	}
	defer node.Close()
	list, err := globalAddresses(node, int(s.family.Number()))
	if err != nil {
		return err
	}
	var addresses []netip.Addr
	for _, a := range list {
		addresses = append(addresses, addrOf(a.IP))
	}
	slices.SortFunc(addresses, netip.Addr.Compare)
	if addresses = slices.Compact(addresses); router != s.router || !slices.Equal(addresses, s.addresses) {
		s.router, s.addresses, s.version = router, addresses, 0
	}
	return nil
}

// listBridges asks the kernel for links of that kind alone: a node has many others.
func (m *Manager) listBridges() (indexes []int, err error) {
	err = m.inNode(func() error {
		req := nl.NewNetlinkRequest(unix.RTM_GETLINK, unix.NLM_F_DUMP)
		req.AddData(nl.NewIfInfomsg(unix.AF_UNSPEC))
		info := nl.NewRtAttr(unix.IFLA_LINKINFO, nil)
		info.AddRtAttr(nl.IFLA_INFO_KIND, nl.NonZeroTerminated("bridge"))
		req.AddData(info)
		links, err := req.Execute(unix.NETLINK_ROUTE, unix.RTM_NEWLINK)
		for _, raw := range links {
			indexes = append(indexes, int(nl.DeserializeIfInfomsg(raw).Index))
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("list bridges: %w", err)
	}
	slices.Sort(indexes)
	return indexes, nil
}

// routeServices adds a route to the service CIDR. The packets of the node's own processes reach DNAT only
// if some route matches them.
func (s *stack) routeServices(services netip.Prefix) error {
	if !services.IsValid() || services == s.routed {
		return nil
	}
	node, err := s.handle()
	if err != nil {
		return fmt.Errorf("netlink: %w", err)
	}
	defer node.Close()
	link, err := s.serviceLink(node)
	if err != nil {
		return fmt.Errorf("route to the Services in %s: %w", services, err)
	}
	route := &netlink.Route{LinkIndex: link, Dst: prefixNet(services), Scope: netlink.SCOPE_LINK, Protocol: routeProtocol}
	if err := node.RouteReplace(route); err != nil {
		return fmt.Errorf("route to the Services in %s: %w", services, err)
	}
	s.routed = services
	return nil
}

// serviceLink returns the interface of that route. It is the loopback interface for IPv4. For IPv6
// the kernel would make such a route a rejecting one, so it is that of one of the node's addresses.
// The tunnel will not do: tunnel.syncRoutes removes all other routes from it.
func (s *stack) serviceLink(node *netlink.Handle) (int, error) {
	lo, err := node.LinkByName("lo")
	if err != nil {
		return 0, err
	}
	if s.family == nft.IPv4 {
		return lo.Attrs().Index, nil
	}
	for _, family := range []int{netlink.FAMILY_V6, netlink.FAMILY_V4} {
		list, err := globalAddresses(node, family)
		if err != nil {
			return 0, err
		}
		for _, a := range list {
			if link, err := node.LinkByIndex(a.LinkIndex); err == nil && link.Attrs().Name != tunnelLink && link.Attrs().RawFlags&(unix.IFF_UP|unix.IFF_LOOPBACK) == unix.IFF_UP {
				return a.LinkIndex, nil
			}
		}
	}
	return 0, errors.New("no interface with an address is up")
}

// isRouter reports whether the machine's owner has turned forwarding on for all of
// it. The agent does so for single interfaces only, or as forwardIPv6 does.
func (s *stack) isRouter() (router bool, err error) {
	err = s.inNode(func() error {
		on, err := readNumber([...]string{"/proc/sys/net/ipv4/conf/all/forwarding", conf6 + "default/forwarding"}[s.family])
		router = on == 1
		return err
	})
	return router, err
}

// removeRules also ends the forwarding that was there for pods alone.
func (s *stack) removeRules() error {
	s.tableMu.Lock()
	defer s.tableMu.Unlock()
	node, err := s.handle()
	if err != nil {
		return fmt.Errorf("netlink: %w", err)
	}
	defer node.Close()
	routes, err := ownRoutes(node, s.family)
	if err != nil || s.family == nft.IPv6 && len(routes) == 0 && s.table == nil {
		return err // the node has never had IPv6
	}
	if err := s.writer().Remove(); err != nil {
		return fmt.Errorf("remove table %s %s: %w", s.family.Keyword(), tableName, err)
	}
	if s.family == nft.IPv6 {
		return s.inNode(stopForwardingIPv6)
	}
	if router, err := s.isRouter(); err != nil || router {
		return err
	}
	return s.setUplinkForwarding(node, false)
}

// setUplinkForwarding turns IPv4 forwarding on or off for every host interface with a route, because
// replies to pods arrive there. VPNs keep their routes in tables of their own, so all tables count.
func (m *Manager) setUplinkForwarding(node *netlink.Handle, on bool) error {
	routes, err := listRoutes(node, nft.IPv4, &netlink.Route{Table: unix.RT_TABLE_UNSPEC, Type: unix.RTN_UNICAST}, netlink.RT_FILTER_TABLE|netlink.RT_FILTER_TYPE)
	if err != nil {
		return err
	}
	links := map[int]bool{}
	for _, r := range routes {
		links[r.LinkIndex] = r.LinkIndex != 0
		for _, hop := range r.MultiPath {
			links[hop.LinkIndex] = true
		}
	}
	var errs []error
	for index, hasRoute := range links {
		if !hasRoute {
			continue
		}
		link, err := node.LinkByIndex(index)
		// Loopback traffic is never forwarded.
		if err == nil && link.Attrs().Name != "lo" && !strings.HasPrefix(link.Attrs().Name, linkPrefix) {
			err = m.inNode(func() error { return setForwarding(link.Attrs().Name, on) })
		}
		if !isNotExist(err) { // other programs delete their interfaces at any time
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}
