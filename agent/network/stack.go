package network

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"

	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/agent/network/policy"
	"github.com/shepherd-project/shepherd/agent/network/service"
)

// stack is the part of a Manager that exists once for each IP family. Without a pod CIDR it does
// nothing to the machine.
type stack struct {
	*Manager
	family nft.Family
	ipam   *ipam

	// tableMu guards these.
	table         *nft.Writer
	policyPlan    *policy.Plan // the one in force
	plan          *service.Plan
	conntrackPlan *service.Plan // the one that conntrack was last synced with
	pruneAgain    bool          // see pruneSessions
	version       uint64        // of the plan
	router        bool          // see isRouter
	gatewayRouted bool          // see setGatewayRoute
	noFIB         bool          // the kernel lacks nft_fib, so pods can spoof source addresses
	steers        bool          // the table in force has the marks of addSteering
	addresses     []netip.Addr  // of the machine
	ports         []service.HostPort
	routed        netip.Prefix // the service CIDR that has a route
	api           apiServers
	noticed       nodeHistory
	resets        resets
	hostTargets   []nft.Element // of the plan
}

// recordDirs hold the pods' address records, by family. Agents without IPv6 read only the first.
var recordDirs = [...]string{nft.IPv4: "network", nft.IPv6: "network6"}

func (m *Manager) openStack(f nft.Family) (*stack, error) {
	dir := filepath.Join(m.cfg.RunDir, recordDirs[f])
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("create network directory: %w", err)
	}
	pool, err := openIPAM(dir)
	return &stack{Manager: m, family: f, ipam: pool}, err
}

// stacks returns both, by family.
func (m *Manager) stacks() [2]*stack { return [2]*stack{nft.IPv4: m.v4, nft.IPv6: m.v6} }

func (m *Manager) stackOf(ip netip.Addr) *stack { return m.stacks()[nft.FamilyOf(ip)] }

// configured returns the stacks that have a pod CIDR.
func (m *Manager) configured() (list []*stack) {
	for _, s := range m.stacks() {
		if s.ipam.network().IsValid() {
			list = append(list, s)
		}
	}
	return list
}

// podCIDR is invalid for a family in which the node has none.
func (m *Manager) podCIDR(f nft.Family) netip.Prefix { return m.stacks()[f].ipam.network() }

// HasIPv6 reports whether the node has an IPv6 pod CIDR.
func (m *Manager) HasIPv6() bool { return m.v6.ipam.network().IsValid() }

// serviceRange returns the family's service CIDR, the zero value if it is not known.
func (s *stack) serviceRange() netip.Prefix {
	ranges := []netip.Prefix{s.services.Range()}
	if dual, ok := s.services.(DualStackServices); ok {
		ranges = dual.Ranges()
	}
	for _, r := range ranges {
		if s.family.Has(r.Addr()) {
			return r
		}
	}
	return netip.Prefix{}
}

// serviceNode returns what the Service rules need to know of the node.
func (m *Manager) serviceNode(f nft.Family) *service.Node {
	node := &service.Node{Name: m.cfg.NodeName, Family: f, Loopback: true, Balancers: m.listBalancers()}
	for _, s := range m.stacks() {
		node.HostPorts = append(node.HostPorts, s.ports...)
		node.Addresses = append(node.Addresses, s.addresses...)
	}
	return node
}
