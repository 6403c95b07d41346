package network

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/listing"
	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/agent/network/policy"
	"github.com/shepherd-project/shepherd/agent/network/service"
)

// Services knows the cluster's Services.
type Services interface {
	// Plan says how the node leads to them, and the version of what that follows
	// from. The plan is nil if the version is still the one given; the version is 0
	// while nothing is known.
	Plan(node *service.Node, since uint64) (plan *service.Plan, version uint64)
	// Range is where the addresses of Services are, invalid if that is not known.
	Range() netip.Prefix
}

// Policies knows the cluster's NetworkPolicies.
type Policies interface {
	// Plan says what they let the node's pods do, whose addresses are given by UID. It is
	// nil while nothing is known, and the same for as long as nothing changes.
	Plan(pods map[string]netip.Addr) *policy.Plan
}

// UsePolicies has the node enforce policies, from the next sync on.
func (m *Manager) UsePolicies(p Policies) {
	m.tableMu.Lock()
	defer m.tableMu.Unlock()
	m.policies = p
}

// UseServices has the node lead to Services, from the next sync on.
func (m *Manager) UseServices(s Services) {
	m.tableMu.Lock()
	defer m.tableMu.Unlock()
	m.services = s
}

// SyncRules looks at the machine, and then does what SyncServices does. What
// somebody else has removed it puts back; when nothing has changed it costs a few
// questions to the kernel.
func (m *Manager) SyncRules(ctx context.Context) error {
	m.tableMu.Lock()
	defer m.tableMu.Unlock()
	router, err := m.isRouter()
	if err != nil {
		return err
	}
	addresses, err := m.nodeAddresses()
	if err != nil {
		return err
	}
	if m.bridges, err = m.listBridges(); err != nil {
		return err
	}
	if router != m.router || !slices.Equal(addresses, m.addresses) {
		m.router, m.addresses, m.version = router, addresses, 0
	}
	_, err = m.syncLocked(ctx)
	return errors.Join(err, m.checkConntrackCapacity(ctx))
}

// SyncServices lets pods reach Services and what is outside of the cluster, get
// answers, and do no more than their policies allow. Until the node's range, the other
// nodes, the Services and the policies are known the rules of an earlier run stay.
func (m *Manager) SyncServices(ctx context.Context) error {
	_, err := m.Enforce(ctx)
	return err
}

// Enforce is SyncServices for who has to know whether it was possible: done says that
// everything known is in force.
func (m *Manager) Enforce(ctx context.Context) (done bool, err error) {
	m.tableMu.Lock()
	defer m.tableMu.Unlock()
	return m.syncLocked(ctx)
}

func (m *Manager) syncLocked(ctx context.Context) (done bool, err error) {
	own := m.ipam.network()
	if !own.IsValid() || !m.known || ctx.Err() != nil {
		return false, ctx.Err()
	}
	r := planRules(own, m.nodes, m.cfg.MasqueradeExempt, m.router)
	r.here, r.bridges, r.lenient, r.greedy = m.ipam.addresses(), m.bridges, m.lenient, m.restrained()
	r.tunnelPort, r.noFirewall, r.proxyPorts = m.tunnel.port, m.noFirewall.Load(), m.listProxyPorts()
	if m.services != nil {
		ports := m.ipam.hostPorts()
		if !slices.Equal(ports, m.ports) {
			m.ports, m.version = ports, 0
		}
		plan, version := m.services.Plan(&service.Node{Name: m.cfg.NodeName, Addresses: m.addresses, HostPorts: ports, Loopback: true}, m.version)
		if version == 0 {
			return false, nil
		}
		if plan != nil {
			m.plan, m.version = plan, version
		}
		r.services, r.plan = m.services.Range(), m.plan
		r.servers = m.api.update(time.Now(), m.plan.Servers, m.plan.Silent)
	}
	if m.policies != nil {
		if r.policies = m.policies.Plan(m.ipam.pods()); r.policies == nil {
			return false, nil
		}
	}
	_, err = m.writer().Sync(r.table())
	if errors.Is(err, unix.ENOENT) && !m.lenient {
		r.lenient = true
		if _, err = m.writer().Sync(r.table()); err == nil {
			m.lenient = true
			m.logger.Warn("pods can spoof source IPs: the kernel lacks nft_fib_ipv4 (CONFIG_NFT_FIB_IPV4)")
		}
	}
	if err != nil {
		return false, fmt.Errorf("pods cannot reach Services or external addresses: %w", err)
	}
	m.policed = r.policies
	if !m.local && len(r.loopbackPorts()) > 0 {
		if err := m.keepGateway(true); err != nil {
			return true, err
		}
		m.local = true
	}
	return true, errors.Join(m.routeServices(r.services), m.pruneSessions(), m.follow(), m.wakeAPIClients(r.plan.API, r.servers))
}

// follow has connections go where the plan leads now. At first all of them are
// looked at: endpoints may have gone while there was no agent.
func (m *Manager) follow() error {
	if m.plan == m.followed {
		return nil
	}
	var moved []service.Front
	if m.followed != nil {
		moved = service.Moved(m.followed, m.plan)
	}
	if m.followed == nil || len(moved) > 0 {
		if err := m.moveFlows(m.followed, m.plan, moved); err != nil {
			return err
		}
	}
	m.followed = m.plan
	return nil
}

// writer is made late: tests say first which namespace is the node's.
func (m *Manager) writer() *nft.Writer {
	if m.table == nil {
		m.table = nft.NewWriter(tableName, m.nodeFD())
	}
	return m.table
}

// nodeAddresses lists the addresses at which others reach this machine.
func (m *Manager) nodeAddresses() ([]service.IP, error) {
	node, err := m.handle()
	if err != nil {
		return nil, fmt.Errorf("netlink: %w", err)
	}
	defer node.Close()
	list, err := listing.Addresses(node, nil)
	if err != nil {
		return nil, fmt.Errorf("list addresses: %w", err)
	}
	var out []service.IP
	for _, a := range list {
		if ip, ok := netip.AddrFromSlice(a.IP.To4()); ok && a.Scope == unix.RT_SCOPE_UNIVERSE {
			out = append(out, ip.As4())
		}
	}
	slices.SortFunc(out, func(a, b service.IP) int { return bytes.Compare(a[:], b[:]) })
	return slices.Compact(out), nil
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

// routeServices gives the node's own processes a way to Services: what they send
// is translated only once there is a route for it, whichever.
func (m *Manager) routeServices(services netip.Prefix) error {
	if !services.IsValid() || services == m.routed {
		return nil
	}
	node, err := m.handle()
	if err != nil {
		return fmt.Errorf("netlink: %w", err)
	}
	defer node.Close()
	lo, err := node.LinkByName("lo")
	if err != nil {
		return err
	}
	route := &netlink.Route{LinkIndex: lo.Attrs().Index, Dst: prefixNet(services), Scope: netlink.SCOPE_LINK, Protocol: routeProtocol}
	if err := node.RouteReplace(route); err != nil {
		return fmt.Errorf("route to the Services in %s: %w", services, err)
	}
	m.routed = services
	return nil
}

// isRouter says whether the machine's owner has turned forwarding on for all of
// it. The agent does so for single interfaces only.
func (m *Manager) isRouter() (router bool, err error) {
	err = m.inNode(func() error {
		v, err := os.ReadFile("/proc/sys/net/ipv4/conf/all/forwarding")
		router = strings.TrimSpace(string(v)) == "1"
		return err
	})
	return router, err
}

// removeRules also ends the forwarding that was there for pods alone.
func (m *Manager) removeRules() error {
	m.tableMu.Lock()
	defer m.tableMu.Unlock()
	if err := m.writer().Remove(); err != nil {
		return fmt.Errorf("remove table ip %s: %w", tableName, err)
	}
	router, err := m.isRouter()
	if err != nil || router {
		return err
	}
	node, err := m.handle()
	if err != nil {
		return fmt.Errorf("netlink: %w", err)
	}
	defer node.Close()
	return m.forwardAnswers(node, false)
}

// nodeFD is the node's network namespace; 0 means that of the process.
func (m *Manager) nodeFD() int {
	if m.node == nil {
		return 0
	}
	return int(*m.node)
}

// forwardAnswers turns forwarding on, or off, for every interface that leads
// somewhere: answers to pods come in there.
func (m *Manager) forwardAnswers(node *netlink.Handle, on bool) error {
	routes, err := listing.Whole(func() ([]netlink.Route, error) {
		return node.RouteListFiltered(netlink.FAMILY_V4, &netlink.Route{Table: unix.RT_TABLE_MAIN}, netlink.RT_FILTER_TABLE)
	})
	if err != nil {
		return fmt.Errorf("list routes: %w", err)
	}
	links := map[int]bool{}
	for _, r := range routes {
		links[r.LinkIndex] = r.LinkIndex != 0
		for _, hop := range r.MultiPath {
			links[hop.LinkIndex] = true
		}
	}
	var errs []error
	for index, leads := range links {
		if !leads {
			continue
		}
		link, err := node.LinkByIndex(index)
		if isNotExist(err) {
			continue
		}
		if err != nil {
			errs = append(errs, err)
			continue
		}
		// What comes in by the loopback interface is from here, and for here.
		if name := link.Attrs().Name; name != "lo" && !strings.HasPrefix(name, linkPrefix) {
			errs = append(errs, m.inNode(func() error { return setForwarding(name, on) }))
		}
	}
	return errors.Join(errs...)
}
