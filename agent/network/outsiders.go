package network

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/agent/network/policy"
	"github.com/shepherd-project/shepherd/agent/network/service"
)

// Invariant: only insiders and the networks of Config.MasqueradeExempt open connections to cluster IPs and pod IPs.
// Insiders are pods, nodes and servers. Any other machine of the subnet could route those addresses through a node.
//
// The rules see only the first packet of a connection, so open connections stay. They drop instead of rejecting:
// if the source is a node's newest address, its next attempt comes after this node has learned of it.

const (
	setInsiders   = "insiders"
	setOutsiders  = "outsiders"
	chainOutsider = "outsider"
	// outsiderMemory is how long a refused source is listed after its last attempt.
	outsiderMemory = time.Hour
	maxOutsiders   = 256
)

// nodeAddresses are the addresses from which the other nodes may send.
type nodeAddresses struct {
	spans []service.Span
	// incomplete says that a running node does not tell all of its addresses.
	incomplete bool
}

// OwnAddresses lists the addresses from which this machine may send to other nodes, in order.
func (m *Manager) OwnAddresses() ([]netip.Addr, error) {
	node, err := m.handle()
	if err != nil {
		return nil, fmt.Errorf("netlink: %w", err)
	}
	defer node.Close()
	list, err := globalAddresses(node, netlink.FAMILY_ALL)
	if err != nil {
		return nil, err
	}
	addresses := make([]netip.Addr, len(list))
	for i, a := range list {
		addresses[i] = addrOf(a.IP)
	}
	slices.SortFunc(addresses, netip.Addr.Compare)
	return slices.Compact(addresses), nil
}

// SetNodeAddresses takes the OwnAddresses of the other nodes, for the next sync. A node's kernel chooses among
// them, also when it masquerades. So unless they are complete, pod IPs stay open to all sources.
func (m *Manager) SetNodeAddresses(addresses []netip.Addr, complete bool) {
	known := nodeAddresses{spans: hostSpans(addresses), incomplete: !complete}
	m.tableMu.Lock()
	defer m.tableMu.Unlock()
	m.nodeAddresses = known
}

func hostSpans(addresses []netip.Addr) []service.Span {
	hosts := make([]netip.Prefix, len(addresses))
	for i, ip := range addresses {
		hosts[i] = netip.PrefixFrom(ip, ip.BitLen())
	}
	return merge(hosts)
}

func (r *rules) insiders() []service.Span {
	var servers []netip.Addr
	for _, server := range r.plan.Servers {
		servers = append(servers, server.IP)
	}
	return service.Union(slices.Concat(r.pods, r.nodes, r.nodeAddresses.spans, hostSpans(servers)))
}

// addOutsiders adds the sets and the chain that the filters below use.
func (r *rules) addOutsiders(t *nft.Table) {
	address := []nft.Type{r.family.Address()}
	t.Sets = append(t.Sets,
		nft.Set{Name: setInsiders, Key: address, Interval: true, Elements: service.Intervals(r.family, r.insiders())},
		nft.Set{Name: setOutsiders, Key: address, Timeout: outsiderMemory, Size: maxOutsiders})
	// A full set ends the first rule, so the drop is a rule of its own.
	record := nft.Rule{r.family.Load(sourceAt, 8), &expr.Dynset{SrcRegKey: 8, SetName: setOutsiders, Operation: unix.NFT_DYNSET_OP_UPDATE}}
	t.Chains = append(t.Chains, nft.Chain{Name: chainOutsider, Rules: []nft.Rule{record, dropPacket}})
}

var notFromLocalPod = nft.Rule{
	&expr.Meta{Key: expr.MetaKeyIIFNAME, Register: 1},
	&expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: []byte(linkPrefix)},
}

// fromOutsider spares the links of this node's pods, whose addresses may be of an earlier pod CIDR.
func (r *rules) fromOutsider() nft.Rule {
	return append(r.notIn(sourceAt, setInsiders), notFromLocalPod...)
}

// frontendFilter comes before DNAT. It also enforces loadBalancerSourceRanges at node ports. Insiders reach the
// same Service at its cluster IP, so they may use those ports.
func (r *rules) frontendFilter() []nft.Rule {
	list := []nft.Rule{slices.Concat(r.in(destinationAt, service.SetClusterIPs), r.fromOutsider(), r.notIn(sourceAt, setExempt), goTo(chainOutsider))}
	if len(r.plan.NodePortStrangers) > 0 {
		list = append(list, slices.Concat(r.fromOutsider(), r.fronts().GuardNodePorts()))
	}
	return list
}

// podIPFilter comes after DNAT, which this or another program has set up on purpose, as for node ports.
// It covers the pods of all nodes, because a host firewall may masquerade what this node forwards.
func (r *rules) podIPFilter() []nft.Rule {
	if r.nodeAddresses.incomplete {
		return nil
	}
	return []nft.Rule{slices.Concat(
		stateIs(expr.CtStateBitNEW), r.in(destinationAt, policy.SetPods), notTranslated(), notBridged,
		r.fromOutsider(), r.notIn(sourceAt, setExempt), goTo(chainOutsider))}
}

// RefusedSources lists the outsiders that have lately tried to connect to a cluster IP or a pod IP, in order.
func (m *Manager) RefusedSources() ([]netip.Addr, error) {
	conn, err := nftables.New(nftables.WithNetNSFd(m.nodeFD()))
	if err != nil {
		return nil, fmt.Errorf("open nf_tables: %w", err)
	}
	var refused []netip.Addr
	for _, s := range m.configured() {
		sources, err := s.refusedSources(conn)
		if err != nil {
			return nil, err
		}
		refused = append(refused, sources...)
	}
	slices.SortFunc(refused, netip.Addr.Compare)
	return refused, nil
}

// refusedSources leaves out those that have since turned out to be insiders, such as a node that has just joined.
func (s *stack) refusedSources(conn *nftables.Conn) (refused []netip.Addr, err error) {
	s.tableMu.Lock()
	defer s.tableMu.Unlock()
	if s.policyPlan == nil { // this agent has written no table yet
		return nil, nil
	}
	table := &nftables.Table{Name: tableName, Family: nftables.TableFamily(s.family.Number())}
	elements, err := conn.GetSetElements(&nftables.Set{Table: table, Name: setOutsiders})
	if errors.Is(err, unix.ENOENT) { // another program has removed the table, and the next sync restores it
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read set %s: %w", setOutsiders, err)
	}
	r := planRules(s.ipam.network(), s.nodes, nil, false)
	r.nodeAddresses = s.nodeAddresses
	if s.plan != nil {
		r.plan = s.plan
	}
	insiders := r.insiders()
	for _, e := range elements {
		source := s.family.Decode(e.Key)
		if !slices.ContainsFunc(insiders, func(span service.Span) bool { return span.Contains(source) }) {
			refused = append(refused, source)
		}
	}
	return refused, nil
}
