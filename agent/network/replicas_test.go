package network

import (
	"net/netip"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

func TestOnlyThePeerReachesAReplicaPort(t *testing.T) {
	p := newPair(t)
	const atA = "192.0.2.1:29000"
	serveAt(t, p.nsA, ":29000", "DRBD")
	others := func() [3]bool {
		return [3]bool{connects(p.podA, atA), connects(p.podB, atA), connects(p.street, "203.0.113.1:29000")}
	}
	if got := others(); got != [3]bool{true, true, true} {
		t.Fatalf("without a volume, the pods and an outside client connect: %v", got)
	}
	p.a.SetReplicaPeers([]netip.AddrPort{netip.MustParseAddrPort("192.0.2.2:29000")})
	p.b.SetReplicaPeers([]netip.AddrPort{netip.MustParseAddrPort(atA)})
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
