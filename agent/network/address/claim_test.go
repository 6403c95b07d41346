package address

import (
	"net/netip"
	"testing"
	"time"
)

// wire connects claims without a kernel: who holds the address answers for it.
type wire struct {
	claims []*claim
	now    time.Time
}

func (w *wire) run(d time.Duration) {
	for end := w.now.Add(d); w.now.Before(end); w.now = w.now.Add(10 * time.Millisecond) {
		for _, c := range w.claims {
			w.do(c, c.tick(w.now))
		}
	}
}

func (w *wire) do(c *claim, d action) {
	for deed, sender := range map[action]netip.Addr{probe: netip.IPv4Unspecified(), check: netip.MustParseAddr("192.0.2.1"), announce: shared} {
		if d&deed == 0 {
			continue
		}
		for _, other := range w.claims {
			if other == c {
				continue
			}
			if other.held && deed != announce {
				w.do(c, c.receive(w.now, packet{from: other.mac, sender: shared, target: sender}))
			}
			w.do(other, other.receive(w.now, packet{from: c.mac, sender: sender, target: shared}))
		}
	}
}

func (w *wire) holders() (list []int) {
	for i, c := range w.claims {
		if c.held {
			list = append(list, i)
		}
	}
	return list
}

// TestOneHolderInTheEnd: whatever several machines believe at first, one of those
// that are to have the address has it.
func TestOneHolderInTheEnd(t *testing.T) {
	for state := range 1 << 6 { // of three machines: whether they are to have it, whether they do
		w := &wire{now: time.Unix(0, 0)}
		wanted := false
		for i := range 3 {
			c := &claim{addr: shared, mac: macAddr{byte(i + 1)}, held: state>>i&1 == 1}
			c.set(w.now, Claim{Mine: state>>(i+3)&1 == 1})
			wanted = wanted || c.Mine
			w.claims = append(w.claims, c)
		}
		if !wanted {
			continue
		}
		w.run(3 * time.Minute)
		if got := w.holders(); len(got) != 1 {
			t.Errorf("state %06b: held by %v", state, got)
		}
		for i, c := range w.claims { // only the last one is to have it from now on
			c.set(w.now, Claim{Mine: i == 2})
		}
		w.run(10 * time.Second)
		if got := w.holders(); len(got) != 1 || got[0] != 2 {
			t.Errorf("state %06b: held by %v after a move to 2", state, got)
		}
	}
}

// TestHolderSpeaksEachMinute: switches and neighbours forget where an address is.
// An unplugged owner cannot know that it was replaced.
func TestUnpluggedHolder(t *testing.T) {
	for _, notices := range []bool{true, false} {
		old, next := &claim{addr: shared, mac: macAddr{1}}, &claim{addr: shared, mac: macAddr{2}}
		w := &wire{now: time.Unix(0, 0), claims: []*claim{old, next}}
		old.set(w.now, Claim{Mine: true})
		next.set(w.now, Claim{})
		w.run(200 * time.Second)
		old.setIsolated(w.now, notices)
		next.set(w.now, Claim{Mine: true})
		w.claims = []*claim{next}
		w.run(probeInterval + 20*time.Millisecond)
		if !next.held {
			t.Fatal("the successor needs more than one question")
		}
		w.run(15 * time.Second)
		if w.claims = []*claim{old, next}; !notices {
			old.set(w.now, Claim{}) // it has reached a server
		}
		w.run(2 * probeInterval)
		if old.held || !next.held {
			t.Errorf("after its return (it noticed the cut: %t) the holders are %v", notices, w.holders())
		}
	}
}

func TestHolderSpeaksEachMinute(t *testing.T) {
	c := &claim{addr: shared, mac: macAddr{1}}
	start := time.Unix(0, 0)
	c.set(start, Claim{Mine: true})
	last := start
	for now := start; now.Before(start.Add(time.Hour)); now = now.Add(10 * time.Millisecond) {
		if c.tick(now)&announce != 0 {
			last = now
		}
		if now.Sub(last) > time.Minute {
			t.Fatalf("after %v nothing was said for a minute", now.Sub(start))
		}
	}
	if !c.held {
		t.Error("it has no address")
	}
}

func TestPacket(t *testing.T) {
	p := packet{from: macAddr{2, 3, 4, 5, 6, 7}, sender: netip.MustParseAddr("192.0.2.1"), target: shared}
	frame := p.frame()
	if got, ok := parse(frame); !ok || got != p {
		t.Errorf("%+v was read as %+v", p, got)
	}
	for i := range frame {
		parse(frame[:i]) // what is cut off ends no process
	}
	frame[14+1] = 6 // not Ethernet
	if _, ok := parse(frame); ok {
		t.Error("a packet of another network was taken")
	}
}

// A thawed owner's claim is outdated, and so are the packets in its socket.
func TestExpiredVIPIsNotTakenBack(t *testing.T) {
	now, member, successor := time.Unix(0, 0), netip.MustParseAddr("192.0.2.2"), macAddr{2}
	c := &claim{addr: shared, mac: macAddr{1}, held: true}
	c.set(now, Claim{Mine: true, From: []netip.Addr{member}})
	c.expired(now)
	replies := []packet{{from: successor, sender: shared}, {from: successor, sender: member}, {from: successor, sender: netip.IPv4Unspecified(), target: shared}}
	for _, p := range replies {
		if got := c.receive(now.Add(deposedTime-1), p); got != 0 {
			t.Errorf("%+v caused the actions %b", p, got)
		}
	}
	if got := c.receive(now.Add(deposedTime), replies[1]); got&acquire == 0 {
		t.Errorf("a claim that has stood causes the actions %b, want acquire", got)
	}
}

// Clients may hear the frozen owner's kernel last.
func TestSuccessorOutbidsAFrozenOwner(t *testing.T) {
	now, frozen := time.Unix(0, 0), macAddr{2}
	c := &claim{addr: shared, mac: macAddr{1}, conflictMAC: frozen}
	c.set(now, Claim{Mine: true})
	c.takeOver(now, false)
	for range 20 {
		now = c.next
		if got := c.tick(now); got != announce|check {
			t.Fatalf("actions = %b, want an announcement and a check", got)
		}
		c.receive(now, packet{from: frozen, sender: shared, target: netip.MustParseAddr("192.0.2.1")})
		if wait := c.next.Sub(now); wait > rivalInterval {
			t.Fatalf("the next announcement is due in %v", wait)
		}
	}
	c.receive(now, packet{from: macAddr{3}, sender: netip.MustParseAddr("192.0.2.3"), target: shared})
	if wait := c.next.Sub(now); wait != rivalDelay {
		t.Errorf("after a client's request, the next announcement is due in %v, want %v", wait, rivalDelay)
	}
}

// A host that was given the address by hand only replies. One that announces it makes the owner let go.
func TestOwnerFindsAnotherHostWithItsAddress(t *testing.T) {
	for _, announces := range []bool{false, true} {
		c, stranger := &claim{addr: shared, mac: macAddr{1}}, macAddr{7}
		now := time.Unix(0, 0)
		c.set(now, Claim{Mine: true})
		run := func(d time.Duration, replies bool) {
			for end := now.Add(d); now.Before(end); now = now.Add(10 * time.Millisecond) {
				if asked := c.watchRivals(now) | c.tick(now); replies && asked&(check|probe) != 0 {
					c.receive(now, packet{from: stranger, sender: shared, target: netip.MustParseAddr("192.0.2.1")})
				}
			}
		}
		run(10*time.Minute, false)
		run(checkInterval+time.Second, !announces)
		run(conflictEnd+checkInterval, false)
		if c.rival != (rival{}) || !c.held {
			t.Fatalf("a brief reply has left %+v", c)
		}
		if announces {
			c.receive(now, packet{from: stranger, sender: shared, target: shared})
		}
		run(12*time.Second, true)
		if !c.rival.isConflict() || c.rival.mac != stranger || c.held == announces {
			t.Errorf("it announces the address: %t; got %+v", announces, c)
		}
		run(time.Minute, true)
		run(maxProbeBackoff+conflictEnd+time.Second, false)
		if c.rival.isConflict() || !c.held {
			t.Errorf("it announces the address: %t; after its end, got %+v", announces, c)
		}
	}
}

func TestFrozenPredecessorIsNoConflict(t *testing.T) {
	now, frozen := time.Unix(0, 0), macAddr{2}
	c := &claim{addr: shared, mac: macAddr{1}, conflictMAC: frozen}
	c.set(now, Claim{Mine: true})
	c.takeOver(now, false)
	for i := range 60 {
		c.receive(now.Add(time.Duration(i)*time.Second), packet{from: frozen, sender: shared})
	}
	if c.rival.isConflict() {
		t.Errorf("got %+v", c.rival)
	}
}
