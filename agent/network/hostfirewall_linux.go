package network

import (
	"context"
	"net/netip"
	"slices"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/internal/firewall"
	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/agent/network/policy"
	"github.com/shepherd-project/shepherd/agent/network/service"
)

// FirewallChain is a chain of another program's firewall that can drop packets.
type FirewallChain = firewall.Chain

// HostFirewalls lists the host's firewall chains, and changes nothing. Those that an agent cannot open
// have a Cause.
func HostFirewalls(context.Context) ([]FirewallChain, error) {
	return (&firewall.Keeper{Own: tableName}).Inspect()
}

// CheckHostPort says what the host's firewalls do to other machines' TCP connections to one of its addresses, and
// changes nothing. cause is empty if they admit all clients, and closed is true if they admit none.
// remedy ends with a command that opens the port.
func CheckHostPort(ctx context.Context, address string) (closed bool, cause, remedy string, err error) {
	block, err := firewall.CheckPort(ctx, tableName, "/etc", address)
	return block.Closed, block.Cause, block.Remedy, err
}

// SyncFirewall opens the host's firewalls for the cluster's traffic, and returns their state.
func (m *Manager) SyncFirewall(ctx context.Context) ([]FirewallChain, error) {
	return m.syncFirewall(ctx, !m.cfg.LeaveFirewall)
}

func (m *Manager) syncFirewall(ctx context.Context, manage bool) (chains []FirewallChain, err error) {
	m.firewallMu.Lock()
	defer m.firewallMu.Unlock()
	m.firewall.Own, m.firewall.IPv6 = tableName, m.HasIPv6() || len(m.v6.ipam.owners()) > 0 // a restarted agent has no CIDR yet
	err = m.inNode(func() (err error) {
		chains, err = m.firewall.Sync(ctx, manage)
		return err
	})
	if none := err == nil && len(chains) == 0; m.noFirewall.Swap(none) != none {
		m.notify()
	}
	return chains, err
}

// afterFilters is the priority at which the mark is removed, so that routing never sees it.
const afterFilters = 1 << 30

// addMarks marks the cluster's own traffic for package firewall.
func (r *rules) addMarks(t *nft.Table) {
	if r.noFirewall {
		return
	}
	const setNodes = "nodes"
	t.Sets = append(t.Sets, nft.Set{Name: setNodes, Key: []nft.Type{r.family.Address()}, Interval: true, Elements: service.Intervals(r.family, r.nodes)})
	var (
		in             = r.in
		and            = slices.Concat[nft.Rule]
		fromPod, toPod = linkIs(expr.MetaKeyIIFNAME, linkPrefix), linkIs(expr.MetaKeyOIFNAME, linkPrefix)
		fromAnyPod     = in(sourceAt, policy.SetPods)
		fromHost       = linkIs(expr.MetaKeyIIFNAME, "lo\x00")
		icmp           = protocolIs(r.family.ICMP())
		reply          = nft.Rule{&expr.Ct{Key: expr.CtKeyDIRECTION, Register: 8}, equals(1)}
		established    = stateIs(expr.CtStateBitESTABLISHED | expr.CtStateBitRELATED)
	)
	forward := []nft.Rule{fromPod, and(established, in(destinationAt, policy.SetPods)), and(established, fromAnyPod),
		and(toPod, fromAnyPod), and(toPod, in(sourceAt, setNodes))}
	input := []nft.Rule{and(reply, fromAnyPod), and(icmp, in(sourceAt, setNodes)), and(icmp, fromAnyPod, addressIn(destinationAt, r.podCIDR))}
	output := []nft.Rule{in(destinationAt, policy.SetPods), and(icmp, in(destinationAt, setNodes))}
	for _, inside := range []bool{false, true} {
		viaService := r.fronts().Translated(inside)
		forward, output = append(forward, viaService), append(output, viaService)
		// No Service opens a port of the host itself to the outside.
		input = append(input, and(fromPod, viaService), and(fromHost, viaService), and(reply, viaService))
	}
	if len(r.plan.Left()) > 0 { // DNS; chain asked has dropped the queries of other machines
		input = append(input, r.fronts().To(setUntracked), and(fromHost, r.fronts().From(setUntracked)))
		input = append(input, and(dnsLinkIs(expr.MetaKeyIIFNAME), r.fronts().From(setUntracked)))
		output = append(output, r.fronts().To(setUntracked), r.fronts().From(setUntracked))
	}
	if r.tunnelPort != 0 { // from anywhere: a node may be behind NAT
		input = append(input, append(protocolIs(unix.IPPROTO_UDP), portTo(8, destinationPortAt), equalsPort(r.tunnelPort)))
		output = append(output, append(protocolIs(unix.IPPROTO_UDP), portTo(8, sourcePortAt), equalsPort(r.tunnelPort)))
	}
	toProxy, ofProxy := r.proxyMarks()
	input, output = slices.Concat(input, toProxy, r.replicaMarks(sourceAt)), slices.Concat(output, ofProxy, r.replicaMarks(destinationAt))
	t.Chains = slices.Concat(t.Chains, marking("forward", unix.NF_INET_FORWARD, forward),
		marking("input", unix.NF_INET_LOCAL_IN, input), marking("output", unix.NF_INET_LOCAL_OUT, output))
}

// marking gives the matching packets, and no others, the mark while they pass a hook's filters.
func marking(name string, hook uint32, matches []nft.Rule) []nft.Chain {
	set := func(bit uint32) nft.Rule { return changeMark(firewall.Mark, bit) }
	var rules []nft.Rule
	for _, match := range matches {
		rules = append(rules, slices.Concat(match, set(firewall.Mark)))
	}
	return []nft.Chain{
		{Name: "mark-" + name, Hook: &nft.Hook{Type: "filter", Number: hook, Priority: firewall.Priority}, Rules: append(rules, set(0))},
		{Name: "unmark-" + name, Hook: &nft.Hook{Type: "filter", Number: hook, Priority: afterFilters}, Rules: []nft.Rule{set(0)}},
	}
}

// linkIs matches the beginning of an interface's name.
func linkIs(key expr.MetaKey, prefix string) nft.Rule {
	return nft.Rule{&expr.Meta{Key: key, Register: 1}, &expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: []byte(prefix)}}
}

func nodeSpans(nodes []NodeRoute) []service.Span {
	addresses := make([]netip.Addr, len(nodes))
	for i, n := range nodes {
		addresses[i] = n.NodeIP
	}
	return hostSpans(addresses)
}
