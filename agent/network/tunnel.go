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
	// tunnelAlive is how long ago the last handshake with a peer was at most, if the
	// two reach each other: WireGuard makes one every two minutes.
	tunnelAlive = 3 * time.Minute
	// tunnelPatience is how long two nodes that see each other for the first time may
	// take to exchange their keys and shake hands.
	tunnelPatience = 20 * time.Second
	// tunnelKeepalive keeps a router's memory of the way back awake: a node behind
	// NAT is reached by nobody whom it does not talk to.
	tunnelKeepalive = 25 * time.Second
)

// offer is how a node can be reached by WireGuard, and the network whose nodes
// reach it without. Nodes tell each other by an annotation.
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

// planTunnel compares the peers that the kernel has with the nodes that are behind
// routers, in the order in which they joined: a key belongs to who had it first.
// since says when each node was first seen.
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
	owner := map[wgtypes.Key]string{}
	for _, n := range nodes {
		if _, done := p.reached[n.Name]; done {
			continue
		}
		o, err := parseOffer(n.Tunnel)
		late := now.Sub(since[n.Name]) > tunnelPatience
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
		alive := now.Sub(peer.LastHandshakeTime) < tunnelAlive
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

// peerConfig returns nil for a peer that is as it should be. The kernel learns where
// a peer is from its packets: a node behind NAT has no other address. So one that is
// heard keeps its endpoint.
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

// Way says how a node reaches the pods of another one, by what the nodes offer each
// other: nodes are all of them but from, the older ones first. The error is why it does
// not reach them. Which firewalls are between nobody can tell from here.
func Way(from, to NodeRoute, nodes []NodeRoute) (string, error) {
	if from.Tunnel == "" { // it sees no router between itself and anybody
		return "direct route", nil
	}
	o, err := parseOffer(from.Tunnel)
	if err != nil {
		return "", fmt.Errorf("the WireGuard annotation of node %s is invalid: %w", from.Name, err)
	}
	if o.network.Contains(to.NodeIP) && (to.NodeIP.Is6() || to.PodCIDR.Addr().Is4()) {
		return "direct route", nil
	}
	if o.key == (wgtypes.Key{}) {
		return "", fmt.Errorf("node %s: %w", from.Name, errNoWireGuard)
	}
	far := slices.DeleteFunc(slices.Clone(nodes), func(n NodeRoute) bool { return o.network.Contains(n.NodeIP) && n.Name != to.Name })
	if problem := planTunnel(time.Unix(0, 0), far, nil, nil).problems[to.Name]; problem != "" { // they have known each other for long
		return "", fmt.Errorf("node %s is behind a router: %s", to.Name, problem)
	}
	return "WireGuard", nil
}
