package network

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/agent/network/service"
)

// A node port or host port on IPv4 loopback is for the node's own programs. These send from a
// loopback address, too, and the kernel neither lets such a packet leave for a pod nor takes
// the reply, unless route_localnet is set: then pods reach what listens there. So the
// packets come from the pods' gateway in transit. Two chains rewrite them:
//
//	away  127.0.0.1 -> 127.0.0.1:PORT becomes 169.254.1.1 -> 127.0.0.1:PORT, before
//	      the destination is translated
//	home  127.0.0.1:PORT -> 169.254.1.1 becomes 127.0.0.1:PORT -> 127.0.0.1, after
//	      the sender was translated back

const setLoopback = "loopback"

// localPairs holds the ports of connections between two local sockets, of which one happens to
// use the number of a node port: ip_local_port_range may include those. Chain away runs before
// conntrack, and would take packets to that socket for requests to the node port.
var localPairs = nft.Set{Name: "local-pairs", Key: []nft.Type{nft.Protocol, nft.Port, nft.Port}, Timeout: 5 * 24 * time.Hour, Size: 1 << 14}

// Offsets of the ports in a transport header.
const sourcePortAt, destinationPortAt = 0, 2

func portTo(register, at uint32) expr.Any {
	return &expr.Payload{DestRegister: register, Base: expr.PayloadBaseTransportHeader, Offset: at, Len: 2}
}

// loadPair loads a key of localPairs.
func loadPair(first, second uint32) nft.Rule {
	return nft.Rule{&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: 8}, portTo(9, first), portTo(10, second)}
}

// Priorities of the two chains.
const (
	beforeAll = beforeTracking
	afterAll  = afterRouting + 100
)

var localhost = netip.MustParseAddr("127.0.0.1")

// loopbackPorts are the frontends at loopback addresses.
func (r *rules) loopbackPorts() []nft.Element {
	var out []nft.Element
	for _, e := range r.plan.Fronts {
		if loopback.Contains(r.family.Decode(e.Key[:])) {
			out = append(out, e.WithoutData())
		}
	}
	return out
}

// addLoopback adds the sets and chains for loopback ports, if there are any.
func (r *rules) addLoopback(t *nft.Table) {
	ports := r.loopbackPorts()
	if len(ports) == 0 {
		return
	}
	host := netip.PrefixFrom(localhost, 32)
	t.Sets = append(t.Sets, localPairs, nft.Set{Name: setLoopback, Key: []nft.Type{nft.Address, nft.Protocol, nft.Port}, Elements: ports})
	t.Chains = append(t.Chains,
		nft.Chain{Name: "away", Hook: &nft.Hook{Type: "filter", Number: unix.NF_INET_LOCAL_OUT, Priority: beforeAll}, Rules: []nft.Rule{
			slices.Concat(addressIn(destinationAt, host), service.Rules{}.From(setLoopback), loadPair(sourcePortAt, destinationPortAt),
				nft.Rule{&expr.Dynset{SrcRegKey: 8, SetName: localPairs.Name, Operation: unix.NFT_DYNSET_OP_UPDATE}}),
			slices.Concat(addressIn(sourceAt, host), service.Rules{}.To(setLoopback), loadPair(destinationPortAt, sourcePortAt),
				nft.Rule{&expr.Lookup{SourceRegister: 8, SetName: localPairs.Name, Invert: true}}, writeAddress(sourceAt, gateway))}},
		nft.Chain{Name: "home", Hook: &nft.Hook{Type: "filter", Number: unix.NF_INET_LOCAL_IN, Priority: afterAll}, Rules: []nft.Rule{
			append(append(addressIn(sourceAt, loopback), addressIn(destinationAt, netip.PrefixFrom(gateway, 32))...), writeAddress(destinationAt, localhost)...)}},
	)
}

// writeAddress replaces an IPv4 address in the packet, and its checksums.
func writeAddress(at nft.Side, ip netip.Addr) nft.Rule {
	return nft.Rule{
		&expr.Immediate{Register: 8, Data: ip.AsSlice()},
		&expr.Payload{OperationType: expr.PayloadWrite, SourceRegister: 8, Base: expr.PayloadBaseNetworkHeader, Offset: nft.IPv4.Offset(at), Len: 4,
			CsumType: expr.CsumTypeInet, CsumOffset: 10, CsumFlags: unix.NFT_PAYLOAD_L4CSUM_PSEUDOHDR},
	}
}

// setGatewayRoute adds or removes the local route by which the node accepts replies to the gateway's
// address.
func (m *Manager) setGatewayRoute(keep bool) error {
	node, err := m.handle()
	if err != nil {
		return fmt.Errorf("netlink: %w", err)
	}
	defer node.Close()
	lo, err := node.LinkByName("lo")
	if err != nil {
		return err
	}
	route := &netlink.Route{LinkIndex: lo.Attrs().Index, Dst: hostNet(gateway), Type: unix.RTN_LOCAL, Table: unix.RT_TABLE_LOCAL,
		Scope: netlink.SCOPE_HOST, Protocol: routeProtocol}
	if keep {
		err = node.RouteReplace(route)
	} else if err = node.RouteDel(route); isNotExist(err) {
		err = nil
	}
	if err != nil {
		return fmt.Errorf("local route for %s: %w", gateway, err)
	}
	return nil
}
