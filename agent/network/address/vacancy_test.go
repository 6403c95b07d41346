package address

import (
	"net/netip"
	"testing"
	"time"
)

// A standby expects the VIP for a while, and then the leader gives it the VIP.
func TestStandbyChecksWhileTheLeaderDecides(t *testing.T) {
	const ms = time.Millisecond
	reply := packet{from: macAddr{7}, sender: shared, target: netip.MustParseAddr("192.0.2.2")}
	for _, c := range []struct {
		name      string
		expects   time.Duration
		meanwhile func(*claim, *wire)
		wait      time.Duration // from the decision to the announcement
	}{
		{name: "a verdict follows the suspicion", expects: 300 * ms, wait: 0},
		{name: "the decision comes early", expects: 50 * ms, wait: probeInterval - 50*ms},
		{name: "no suspicion", wait: probeInterval},
		{name: "the checks have ended", expects: 10 * time.Second, wait: probeInterval},
		{"a machine has replied", 300 * ms, func(c *claim, w *wire) { c.receive(w.now, reply) }, probeInterval},
		{"the standby is cut off", 300 * ms, func(c *claim, w *wire) { c.setIsolated(w.now, true) }, probeInterval},
		{"the standby was paused", 300 * ms, func(_ *claim, w *wire) { w.now = w.now.Add(time.Second) }, probeInterval},
		{"the suspicion has ended", 300 * ms, func(c *claim, w *wire) { c.set(w.now, Claim{}) }, probeInterval},
	} {
		t.Run(c.name, func(t *testing.T) {
			standby := &claim{addr: shared, mac: macAddr{2}}
			w := &wire{now: time.Unix(0, 0), claims: []*claim{standby}}
			standby.set(w.now, Claim{Expected: true})
			w.run(c.expects)
			if c.meanwhile != nil {
				c.meanwhile(standby, w)
			}
			decided := w.now
			standby.set(decided, Claim{Mine: true, From: []netip.Addr{oldOwnerIP}})
			for standby.tick(w.now)&acquire == 0 && w.now.Sub(decided) < time.Second {
				w.now = w.now.Add(10 * ms)
			}
			if wait := w.now.Sub(decided); wait != c.wait {
				t.Errorf("it acquires the VIP after %v, want %v", wait, c.wait)
			}
		})
	}
}

func TestWrongSuspicionCostsOnlyRequests(t *testing.T) {
	now, checks := time.Unix(0, 0), 0
	standby := &claim{addr: shared, mac: macAddr{1}}
	standby.set(now, Claim{Expected: true})
	for range 10000 {
		now = now.Add(10 * time.Millisecond)
		offer := packet{from: standby.conflictMAC, sender: netip.IPv4Unspecified(), target: shared}
		switch actions := standby.tick(now) | standby.receive(now, offer); actions {
		case 0:
		case check:
			checks++
		default:
			t.Fatalf("actions = %b, want only checks", actions)
		}
	}
	if checks != maxVacancyChecks {
		t.Errorf("%d checks, want %d", checks, maxVacancyChecks)
	}
}

func TestStandbyLeavesTheVIPToAForeignHost(t *testing.T) {
	standby, foreign := &claim{addr: shared, mac: macAddr{1}}, &claim{addr: shared, mac: macAddr{7}, held: true}
	now := time.Unix(0, 0)
	foreign.Mine, foreign.next = true, now.Add(time.Hour)
	w := &wire{now: now, claims: []*claim{standby, foreign}}
	standby.set(w.now, Claim{Expected: true})
	w.run(300 * time.Millisecond)
	standby.set(w.now, Claim{Mine: true, From: []netip.Addr{oldOwnerIP}})
	w.run(time.Minute)
	if standby.held || !foreign.held {
		t.Errorf("the holders are %v", w.holders())
	}
}
