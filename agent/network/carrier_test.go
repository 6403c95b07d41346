package network

import (
	"os"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

//gate:optional before Linux 5.16
func TestNeighboursOutlastABlip(t *testing.T) {
	if _, err := os.Stat(evictionSysctls[0]); err != nil {
		t.Skip("this kernel always forgets its neighbours:", err)
	}
	p := newPair(t)
	shell(t, p.nsB, "ip neighbour replace 192.0.2.9 lladdr 02:00:00:00:00:09 nud reachable dev cable")
	shell(t, p.nsA, "ip link set cable down")
	testenv.Until(t, "the loss of the carrier", func() bool { return strings.Contains(shell(t, p.nsB, "ip link show cable"), "NO-CARRIER") })
	if entry := shell(t, p.nsB, "ip neighbour show 192.0.2.9"); !strings.Contains(entry, "02:00:00:00:00:09") {
		t.Errorf("the neighbour's entry is %q", entry)
	}
}
