package network

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/google/nftables/expr"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/agent/network/service"
)

// Connections through the Service default/kubernetes are reset when their server leaves its
// endpoints. client-go sends everything over one HTTP/2 connection and takes 45 s to notice
// that it is dead, while a leader has 10 s to renew its Lease.
//
// A client accepts a reset only with the exact sequence number, which conntrack does not
// report. So a rule answers the client's next packet with a reset, and idle clients are sent a
// stray SYN-ACK, to which TCP responds with an ACK (RFC 5961, section 4).

// apiDrain lets a server that shuts down finish the requests in flight.
const apiDrain = time.Second

// apiServers tracks which servers keep their connections.
type apiServers struct {
	left  map[service.Target]time.Time // when each left the endpoints; zero: it has not
	woken []service.Target             // the clients of all other servers have been reset
}

// update returns the endpoints and the servers that still drain, in order. Without endpoints it
// returns none, and nothing is reset: clients have nowhere better to go. A silent machine finishes no
// request, so it does not drain.
func (a *apiServers) update(now time.Time, endpoints []service.Target, silent map[service.IP]bool) []service.Target {
	if len(endpoints) == 0 {
		return nil
	}
	next := map[service.Target]time.Time{}
	for server, left := range a.left {
		if left = cmp.Or(left, now); now.Sub(left) < apiDrain && !silent[server.IP] {
			next[server] = left
		}
	}
	for _, server := range endpoints {
		next[server] = time.Time{}
	}
	a.left = next
	return slices.SortedFunc(maps.Keys(next), func(a, b service.Target) int {
		return cmp.Or(bytes.Compare(a.IP[:], b.IP[:]), cmp.Compare(a.Port, b.Port))
	})
}

// addAPIReset rejects what clients of the API send to any other server than r.servers.
func (r *rules) addAPIReset(t *nft.Table) {
	if len(r.servers) == 0 {
		return
	}
	// No set: while a table is replaced, packets in flight find its sets empty.
	var rules []nft.Rule
	for _, s := range r.servers {
		rules = append(rules, append(addressTo(8, destinationAt), equals(s.IP[:]...),
			portTo(8, destinationPortAt), equalsPort(s.Port), &expr.Verdict{Kind: expr.VerdictAccept}))
	}
	rules = append(rules, append(protocolIs(unix.IPPROTO_TCP), &expr.Reject{Type: unix.NFT_REJECT_TCP_RST}))
	toAPI := []nft.Rule{{
		nft.OriginalDestination{Register: 8}, equals(r.plan.API.IP[:]...),
		&expr.Ct{Key: expr.CtKeyDIRECTION, Register: 8}, equals(0), // from the client
		&expr.Verdict{Kind: expr.VerdictGoto, Chain: "api"},
	}}
	t.Chains = append(t.Chains, nft.Chain{Name: "api", Rules: rules},
		nft.Chain{Name: "api-pods", Hook: &nft.Hook{Type: "filter", Number: unix.NF_INET_PRE_ROUTING, Priority: afterDNAT}, Rules: toAPI},
		nft.Chain{Name: "api-node", Hook: &nft.Hook{Type: "filter", Number: unix.NF_INET_LOCAL_OUT, Priority: afterDNAT}, Rules: toAPI})
}

// wakeAPIClients makes the clients of all other servers send a packet.
func (m *Manager) wakeAPIClients(api service.Front, servers []service.Target) error {
	if len(servers) == 0 || slices.Equal(servers, m.api.woken) {
		return nil
	}
	c, err := netlink.Dial(unix.NETLINK_NETFILTER, &netlink.Config{NetNS: m.nodeFD()})
	if err != nil {
		return fmt.Errorf("open conntrack: %w", err)
	}
	defer c.Close()
	var clients []service.Target
	err = listFlows(c, filterFor(api), func(data []byte) {
		if f, ok := parseFlow(data); ok && f.front == api && f.answered && !slices.Contains(servers, f.target) {
			clients = append(clients, f.client)
		}
	})
	if err == nil && len(clients) > 0 {
		m.logger.Info("resetting connections to API servers that left the Service kubernetes", "connections", len(clients))
		err = m.inNode(func() error { return m.sendSYNACKs(api, clients) })
	}
	if err != nil {
		return fmt.Errorf("reset connections to lost API servers: %w", err)
	}
	m.api.woken = servers
	return nil
}

func (m *Manager) sendSYNACKs(from service.Front, clients []service.Target) error {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.IPPROTO_RAW)
	if err != nil {
		return err
	}
	for _, to := range clients {
		err := unix.Sendto(fd, synACK(from, to), 0, &unix.SockaddrInet4{Addr: to.IP})
		if err != nil && !errors.Is(err, unix.EHOSTUNREACH) { // EHOSTUNREACH: the pod is gone
			m.logger.Warn("a connection is reset only when its client next sends", "client", to.IP, "error", err)
		}
	}
	return unix.Close(fd)
}

// synACK builds an IPv4 packet. The kernel fills in the IP header's length and checksum.
func synACK(from service.Front, to service.Target) []byte {
	p := make([]byte, 40)
	p[0], p[8], p[9] = 0x45, 1, unix.IPPROTO_TCP // version and header length, TTL, protocol
	copy(p[sourceAt:], from.IP[:])
	copy(p[destinationAt:], to.IP[:])
	tcp := p[20:]
	binary.BigEndian.PutUint16(tcp[sourcePortAt:], from.Port)
	binary.BigEndian.PutUint16(tcp[destinationPortAt:], to.Port)
	tcp[12], tcp[13] = 5<<4, 0x12 // header length, SYN and ACK
	sum := uint32(unix.IPPROTO_TCP + len(tcp))
	for word := range slices.Chunk(p[sourceAt:], 2) {
		sum += uint32(binary.BigEndian.Uint16(word))
	}
	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}
	binary.BigEndian.PutUint16(tcp[16:], ^uint16(sum))
	return p
}
