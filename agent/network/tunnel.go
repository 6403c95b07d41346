package network

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"
)

const (
	// maxHandshakeAge is the age of the last handshake up to which a peer counts as reachable. WireGuard
	// makes one every two minutes.
	maxHandshakeAge = 3 * time.Minute
	// tunnelSetupTimeout is how long two new peers may take to exchange keys and complete a handshake.
	tunnelSetupTimeout = 20 * time.Second
	// tunnelKeepalive keeps NAT mappings open. Without one, a node behind NAT cannot be reached.
	tunnelKeepalive = 25 * time.Second
)

// offer is a node's WireGuard annotation: its key and port, and the subnet whose nodes need no tunnel to
// it.
type offer struct {
	network netip.Prefix
	key     wgtypes.Key // zero: its kernel has no WireGuard
	port    uint16
}

// String is "network=10.0.0.0/24,port=9877,key=..."; without WireGuard the network
// alone.
func (o offer) String() string {
	text := "network=" + o.network.String()
	if o.key != (wgtypes.Key{}) {
		text += fmt.Sprintf(",port=%d,key=%s", o.port, o.key)
	}
	return text
}

func parseOffer(text string) (o offer, err error) {
	for item := range strings.SplitSeq(text, ",") {
		name, value, _ := strings.Cut(item, "=")
		switch name {
		case "network":
			o.network, err = netip.ParsePrefix(value)
		case "port":
			var port uint64
			port, err = strconv.ParseUint(value, 10, 16)
			o.port = uint16(port)
		case "key":
			o.key, err = wgtypes.ParseKey(value)
		}
		if err != nil {
			return offer{}, fmt.Errorf("%s: %w", name, err)
		}
	}
	if !o.network.IsValid() || (o.key == wgtypes.Key{}) != (o.port == 0) {
		return offer{}, errors.New("a part is missing")
	}
	return o, nil
}

// tunnelPlan is what has to change for the nodes behind routers.
type tunnelPlan struct {
	peers []wgtypes.PeerConfig
	// reached are the nodes that are peers, by name.
	reached map[string]NodeRoute
	// alive are those with a recent handshake.
	alive map[string]bool
	// problems are why nodes are not reached, by name.
	problems map[string]string
}

// planTunnel compares the kernel's peers with the nodes that need a tunnel. since says when each node was
// first seen.
//
// Invariant: a public key belongs to the oldest node that advertises it; nodes are given in the order in
// which they joined. So a newer node cannot change another's peer entry by copying its key. The same holds for
// the node IP, which a public peer's entry has for DRBD. No node gets another's pod IP that way.
func planTunnel(now time.Time, nodes []NodeRoute, have []wgtypes.Peer, since map[string]time.Time) *tunnelPlan {
	p := &tunnelPlan{reached: map[string]NodeRoute{}, alive: map[string]bool{}, problems: map[string]string{}}
	existing := map[wgtypes.Key]wgtypes.Peer{}
	for _, peer := range have {
		existing[peer.PublicKey] = peer
	}
	allowed := map[string][]net.IPNet{} // a dual-stack node is in the list twice, and is one peer
	for _, n := range nodes {
		allowed[n.Name] = append(allowed[n.Name], *prefixNet(n.PodCIDR))
	}
	taken := map[netip.Addr]bool{}
	for _, n := range nodes {
		hasIP := func(other NodeRoute) bool { return other.PodCIDR.Contains(n.NodeIP) }
		if n.encrypts() && !taken[n.NodeIP] && !slices.ContainsFunc(nodes, hasIP) {
			allowed[n.Name], taken[n.NodeIP] = append(allowed[n.Name], *hostNet(n.NodeIP)), true
		}
	}
	owner := map[wgtypes.Key]string{}
	for _, n := range nodes {
		if _, done := p.reached[n.Name]; done {
			continue
		}
		o, err := parseOffer(n.Tunnel)
		late := now.Sub(since[n.Name]) > tunnelSetupTimeout
		switch {
		case n.Tunnel == "" && !late:
			continue
		case n.Tunnel == "":
			p.problems[n.Name] = "it advertises no WireGuard endpoint: its agent is older than this one, or needs no tunnel"
			continue
		case err != nil:
			p.problems[n.Name] = "its WireGuard annotation is invalid: " + err.Error()
			continue
		case o.key == wgtypes.Key{}:
			p.problems[n.Name] = "its kernel has no WireGuard (Linux 5.6 or newer with the module wireguard has it)"
			continue
		case owner[o.key] != "":
			p.problems[n.Name] = "it advertises the key of node " + owner[o.key]
			continue
		}
		owner[o.key], p.reached[n.Name] = n.Name, n
		peer, known := existing[o.key]
		endpoint := &net.UDPAddr{IP: n.NodeIP.AsSlice(), Port: int(o.port)}
		alive := isAlive(now, peer)
		p.alive[n.Name] = alive
		if known && !alive && late {
			p.problems[n.Name] = fmt.Sprintf("no response from %s (UDP): a firewall blocks it, or both nodes are behind NAT", endpoint)
		}
		if c := peerConfig(o.key, allowed[n.Name], endpoint, peer, known, alive); c != nil {
			p.peers = append(p.peers, *c)
		}
	}
	for key := range existing {
		if owner[key] == "" {
			p.peers = append(p.peers, wgtypes.PeerConfig{PublicKey: key, Remove: true})
		}
	}
	return p
}

func isAlive(now time.Time, peer wgtypes.Peer) bool {
	return now.Sub(peer.LastHandshakeTime) < maxHandshakeAge
}

// peerConfig returns nil for a peer that needs no change. A live peer keeps its endpoint, which the kernel
// has learned from its packets: a node behind NAT is reachable at no other address.
func peerConfig(key wgtypes.Key, allowed []net.IPNet, endpoint *net.UDPAddr, peer wgtypes.Peer, known, alive bool) *wgtypes.PeerConfig {
	same := known && len(peer.AllowedIPs) == len(allowed)
	for _, a := range allowed {
		same = same && slices.ContainsFunc(peer.AllowedIPs, func(b net.IPNet) bool { return a.String() == b.String() })
	}
	at := known && peer.Endpoint != nil && peer.Endpoint.String() == endpoint.String()
	if same && (alive || at) {
		return nil
	}
	keepalive := tunnelKeepalive
	c := &wgtypes.PeerConfig{PublicKey: key, PersistentKeepaliveInterval: &keepalive, ReplaceAllowedIPs: true, AllowedIPs: allowed}
	if !alive {
		c.Endpoint = endpoint
	}
	return c
}

// Way returns the kind of route from one node to another's pods, judged by their WireGuard annotations, or
// why there is none. nodes lists all nodes except from, the oldest first. It cannot account for firewalls.
func Way(from, to NodeRoute, nodes []NodeRoute) (string, error) {
	if from.Tunnel == "" { // it sees no router between itself and anybody
		return "direct route", nil
	}
	o, err := parseOffer(from.Tunnel)
	if err != nil {
		return "", fmt.Errorf("the WireGuard annotation of node %s is invalid: %w", from.Name, err)
	}
	if o.network.Contains(to.NodeIP) && (to.NodeIP.Is6() || to.PodCIDR.Addr().Is4()) {
		if to.encrypts() && from.publicKey() != "" && to.publicKey() != "" {
			return "WireGuard, or a direct route until that works", nil
		}
		return "direct route", nil
	}
	if o.key == (wgtypes.Key{}) {
		return "", fmt.Errorf("node %s: %w", from.Name, errNoWireGuard)
	}
	remote := slices.DeleteFunc(slices.Clone(nodes), func(n NodeRoute) bool { return o.network.Contains(n.NodeIP) && n.Name != to.Name })
	if problem := planTunnel(time.Unix(0, 0), remote, nil, nil).problems[to.Name]; problem != "" { // as if the setup timeout had passed
		return "", fmt.Errorf("node %s is behind a router: %s", to.Name, problem)
	}
	return "WireGuard", nil
}
