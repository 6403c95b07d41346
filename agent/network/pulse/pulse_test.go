package pulse

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
)

// network drives a Watch on a simulated clock.
type network struct {
	watch    *Watch
	now      time.Time
	random   *rand.Rand
	loss     float64 // in each direction
	rtt      time.Duration
	down     func(netip.Addr) bool
	inFlight []reply
	probes   int
	silent   map[netip.Addr]Silence
	failures int // reports with a failed peer
}

type reply struct {
	from netip.Addr
	at   time.Time
}

func address(i int) netip.Addr { return netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)}) }

// newNetwork has n peers, named by their number. The first five are frequent.
func newNetwork(n int) *network {
	s := &network{now: time.Unix(0, 0), random: rand.New(rand.NewPCG(1, 2)), down: func(netip.Addr) bool { return false }}
	s.watch = NewWatch(func(silent map[netip.Addr]Silence) {
		if s.silent = silent; len(Failed(silent)) > 0 {
			s.failures++
		}
	})
	s.watch.SetPeers(peers(n))
	return s
}

func peers(n int) map[netip.Addr]Peer {
	list := map[netip.Addr]Peer{}
	for i := range n {
		list[address(i)] = Peer{Name: fmt.Sprint(i), Frequent: i < wire.ObserversPerNode}
	}
	return list
}

func (s *network) run(d time.Duration) {
	for end := s.now.Add(d); !s.now.After(end); {
		var arrived []netip.Addr
		s.inFlight = slices.DeleteFunc(s.inFlight, func(r reply) bool {
			if !r.at.After(s.now) {
				arrived = append(arrived, r.from)
			}
			return !r.at.After(s.now)
		})
		probes, wait := s.watch.step(s.now, arrived)
		for _, ip := range probes {
			if s.probes++; !s.down(ip) && s.random.Float64() >= s.loss && s.random.Float64() >= s.loss {
				s.inFlight = append(s.inFlight, reply{ip, s.now.Add(s.rtt + time.Duration(s.random.Float64()*float64(s.rtt)/4))})
			}
		}
		s.now = s.now.Add(wait)
	}
}

func TestWhoIsLost(t *testing.T) {
	s := newNetwork(25)
	want := func(when string, names ...string) {
		t.Helper()
		if got := slices.Sorted(maps.Keys(Failed(s.silent))); !slices.Equal(got, names) {
			t.Fatalf("%s: %v have failed, want %v", when, got, names)
		}
	}
	s.down = func(netip.Addr) bool { return true }
	s.run(time.Minute)
	want("without ICMP")
	if len(s.silent) != 5 || s.silent[address(0)].State != wire.ProbeUnknown {
		t.Fatalf("without ICMP: %v", s.silent)
	}
	s.down = func(netip.Addr) bool { return false }
	s.run(time.Minute)

	s.down = func(ip netip.Addr) bool { return ip == address(1) || ip == address(17) }
	cut := s.now
	s.run(350 * time.Millisecond)
	want("after 350 ms")
	if s.silent[address(1)] != (Silence{"1", wire.ProbeSuspect, cut}) {
		t.Fatalf("after 350 ms: %v", s.silent)
	}
	s.watch.SetPeers(peers(25)) // which says nothing new
	s.run(200 * time.Millisecond)
	want("after 600 ms", "1")
	s.run(Interval + time.Second)
	want("after a rotation", "1", "17")

	s.down = func(netip.Addr) bool { return false }
	s.run(3 * round)
	want("after their return")
	s.down = func(ip netip.Addr) bool { return ip == address(1) }
	s.run(600 * time.Millisecond)
	want("an outage does not lengthen the timeout", "1")
}

// outage silences a peer from some time after a probe. It returns when the peer has failed, or 0 if it never has.
func outage(afterProbe, length time.Duration) (failedAfter time.Duration) {
	s := newNetwork(5)
	cut := s.now.Add(time.Second + afterProbe)
	s.down = func(ip netip.Addr) bool { return ip == address(0) && s.now.After(cut) && s.now.Sub(cut) < length }
	for s.now.Sub(cut) < 2*time.Second {
		stepAt := s.now
		if s.run(0); s.failures > 0 {
			return stepAt.Sub(cut)
		}
	}
	return 0
}

// The VIP and the cluster IPs wait for this, and must be back before a client repeats its SYN after a second.
func TestTimeToAFailure(t *testing.T) {
	const ms = time.Millisecond
	for afterProbe := time.Duration(0); afterProbe < 200*ms; afterProbe += 10 * ms {
		if took := outage(afterProbe, time.Hour); took < 600*ms || took > 700*ms {
			t.Errorf("cut %v after a probe, the peer fails after %v, want 600 to 700 ms", afterProbe, took)
		}
		if took := outage(afterProbe, 550*ms); took != 0 {
			t.Errorf("cut for 550 ms, from %v after a probe, the peer fails after %v", afterProbe, took)
		}
	}
}

func TestNoAlarmOnABadNetwork(t *testing.T) {
	for _, c := range []struct {
		loss float64
		rtt  time.Duration
	}{
		{0.05, 0}, {0.1, 0}, {0, 80 * time.Millisecond}, {0, 150 * time.Millisecond},
		{0.05, 80 * time.Millisecond}, {0.1, 300 * time.Millisecond},
	} {
		s := newNetwork(10)
		s.loss, s.rtt = c.loss, c.rtt
		s.run(20 * time.Minute)
		if s.failures > 0 {
			t.Errorf("%d alarms in 20 minutes with %v loss and an RTT of %v", s.failures, c.loss, c.rtt)
		}
		s.down = func(ip netip.Addr) bool { return ip == address(0) }
		s.run(2 * time.Second)
		if !Failed(s.silent)["0"] {
			t.Errorf("no alarm after 2 s with %v loss and an RTT of %v", c.loss, c.rtt)
		}
	}
}

func TestPausedObserverAccusesNobody(t *testing.T) {
	s := newNetwork(5)
	s.run(time.Second)
	for range 3 {
		s.inFlight, s.now = nil, s.now.Add(30*time.Second)
		s.run(0)
	}
	s.run(time.Second)
	if s.failures > 0 || len(s.silent) > 0 {
		t.Errorf("%d alarms, silent: %v", s.failures, s.silent)
	}
}

func TestProbeTrafficIsConstant(t *testing.T) {
	for _, n := range []int{10, 500, 5000} {
		s := newNetwork(n)
		s.run(time.Minute - round)
		if rate := s.probes / 60; rate != 60 {
			t.Errorf("%d probes a second with %d peers, want 60", rate, n)
		}
		s.probes, s.down = 0, func(netip.Addr) bool { return true }
		s.run(time.Minute)
		if s.probes/60 > 160 {
			t.Errorf("%d probes a second with %d dead peers", s.probes/60, n)
		}
	}
}

func TestPeerThatNeverReplies(t *testing.T) {
	s, list := newNetwork(3), peers(3)
	list[address(1)] = Peer{Name: "1", Frequent: true, PodAddress: address(101)}
	s.watch.SetPeers(list)
	s.down = func(ip netip.Addr) bool { return ip != address(0) }
	s.run(600*time.Millisecond - round)
	if s.failures > 0 {
		t.Fatalf("before the timeout: %v", s.silent)
	}
	s.run(round)
	if got := Failed(s.silent); !maps.Equal(got, map[string]bool{"1": true}) || s.silent[address(1)].State != Absent {
		t.Fatalf("%v have failed, want only the peer that no firewall can hide: %v", got, s.silent)
	}
	s.down = func(netip.Addr) bool { return false }
	s.run(2 * round)
	if len(s.silent) > 0 {
		t.Errorf("after their boot: %v", s.silent)
	}
}

func TestTCPProbesFollowMissedPings(t *testing.T) {
	w, a, b := NewWatch(nil), address(0), address(1)
	w.SetPeers(map[netip.Addr]Peer{a: {Name: "a"}, b: {Name: "b", PodAddress: address(101)}})
	both := []netip.Addr{a, b}
	for i, step := range []struct {
		echoes []netip.Addr
		want   map[netip.Addr]netip.Addr
	}{
		{nil, nil},
		{both, nil},
		{both[:1], map[netip.Addr]netip.Addr{b: address(101)}},
		{nil, map[netip.Addr]netip.Addr{a: a, b: address(101)}},
		{both, nil},
	} {
		if got := w.fallbacks(step.echoes, both); !maps.Equal(got, step.want) {
			t.Errorf("step %d: TCP probes %v, want %v", i, got, step.want)
		}
	}
}
