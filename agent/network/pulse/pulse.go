// Package pulse detects within a second that another machine has stopped responding.
//
// It sends ICMP echo requests, and TCP SYNs to a peer that misses one, because firewalls block or limit
// ICMP. The kernel replies to both, so an agent that is stopped, upgraded or starved causes no alarm. A
// few peers are probed ten times a second, and the others in rotation, so the traffic does not grow with
// the cluster. A peer that has never replied does not fail: its firewall may drop all probes.
package pulse

import (
	"maps"
	"net/netip"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
)

// Interval is the time in which the rotation probes 20 peers.
const Interval = 2 * time.Second

// Peer is a machine to probe.
type Peer struct {
	Name string
	// Frequent peers are probed in every round. There must be only a few.
	Frequent bool
	// PodAddress, if valid, is where the peer refuses TCP probes that take the path of its pods' traffic.
	// No firewall can drop those while the pods work, so the peer's silence counts from the start.
	PodAddress netip.Addr
}

// Silence describes a peer that does not respond.
type Silence struct {
	Name  string
	State wire.ProbeState
	Since time.Time // of the first probe without a reply; zero for wire.ProbeUnknown
}

// Absent is the state of a peer that has never replied, although it would if it served pods. After a power
// cut, that is a machine that is still off. A heartbeat reports it as wire.ProbeUnknown with a time of silence.
const Absent wire.ProbeState = "absent"

// Watch is a failure detector that probes peers. Make it with NewWatch, then call Run. It is safe for
// concurrent use.
type Watch struct {
	onChange func(map[netip.Addr]Silence)

	mu      sync.Mutex
	tracker tracker

	reported map[netip.Addr]Silence // belongs to Run
}

// NewWatch returns a Watch. Run calls onChange with all silent peers whenever they change.
func NewWatch(onChange func(map[netip.Addr]Silence)) *Watch { return &Watch{onChange: onChange} }

// Failed returns the names of the peers whose timeout has passed, also of the absent ones.
func Failed(silent map[netip.Addr]Silence) map[string]bool {
	failed := map[string]bool{}
	for _, s := range silent {
		if (s.State == wire.ProbeFailed || s.State == Absent) && s.Name != "" {
			failed[s.Name] = true
		}
	}
	return failed
}

// SetPeers replaces the peers. What is known of an address stays while its name does.
func (w *Watch) SetPeers(peers map[netip.Addr]Peer) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.tracker.set(peers)
}

// step takes the replies since the last step. It returns whom to probe now, and the time to the next step.
func (w *Watch) step(now time.Time, replies []netip.Addr) (probes []netip.Addr, wait time.Duration) {
	w.mu.Lock()
	probes, wait = w.tracker.step(now, replies)
	silent := w.tracker.silent()
	w.mu.Unlock()
	if !maps.Equal(silent, w.reported) {
		w.reported = silent
		w.onChange(silent)
	}
	return probes, wait
}

// fallbacks takes the pings of one step and the echo replies before it. It returns, by peer, the address
// that get a TCP probe too.
func (w *Watch) fallbacks(echoes, pings []netip.Addr) map[netip.Addr]netip.Addr {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.tracker.fallbacks(echoes, pings)
}
