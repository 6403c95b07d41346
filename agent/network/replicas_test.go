package network

import (
	"net/netip"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

func TestOnlyThePeerReachesAReplicaPort(t *testing.T) {
	testPeerPort(t, ":29000", func(m *Manager, peer netip.Addr) {
		m.SetReplicaPeers([]netip.AddrPort{netip.AddrPortFrom(peer, 29000)})
	})
}

func TestOnlyThePeerReachesThePortOfAMove(t *testing.T) {
	testPeerPort(t, ":9878", func(m *Manager, peer netip.Addr) {
		m.SetMovePeers([]netip.Addr{peer})
		m.SetReplicaPeers(nil) // the lists are independent
	})
}

func testPeerPort(t *testing.T, port string, setPeer func(*Manager, netip.Addr)) {
	p := newPair(t)
	atA := "192.0.2.1" + port
	serveAt(t, p.nsA, port, "volume")
	others := func() [3]bool {
		return [3]bool{connects(p.podA, atA), connects(p.podB, atA), connects(p.street, "203.0.113.1"+port)}
	}
	if got := others(); got != [3]bool{true, true, true} {
		t.Fatalf("without a volume, the pods and an outside client connect: %v", got)
	}
	setPeer(p.a, netip.MustParseAddr("192.0.2.2"))
	setPeer(p.b, netip.MustParseAddr("192.0.2.1"))
	p.sync(t)
	if got := others(); got != [3]bool{} {
		t.Errorf("with a volume, the pods and an outside client connect: %v", got)
	}
	testenv.Program(t, "nft")
	for _, firewall := range []bool{false, true} {
		if firewall {
			shell(t, p.nsA, zones)
			openFirewall(t, p.a)
		}
		if _, err := ask(t, p.nsB, atA); err != nil {
			t.Errorf("from the peer, with a firewall (%t): %v", firewall, err)
		}
	}
}
