package address

import (
	"flag"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

var rounds = flag.Int("rounds", 2, "how often addresses are moved; the gaps are logged")

// gaps are the times without an answer, of several rounds.
type gaps []time.Duration

func (g *gaps) add(d time.Duration) { *g = append(*g, d.Round(100*time.Microsecond)) }

// TestMove: while an address moves as planned, it always has an owner.
func TestMove(t *testing.T) {
	l := newLAN(t)
	a, b, client := l.plug(t, "a").start(t, 0), l.plug(t, "b").start(t, 0), l.plug(t, "client")
	a.claim(true)
	testenv.Until(t, "a has the address", a.holds)
	v := client.visit(t)
	testenv.Until(t, "a answers", v.servedBy(a))
	v.gap()
	var all gaps
	for range *rounds {
		for _, move := range [][2]*machine{{a, b}, {b, a}} {
			from, to := move[0], move[1]
			to.claim(true)
			from.claim(false)
			testenv.Until(t, "the other one has it", func() bool { return to.holds() && !from.holds() })
			testenv.Until(t, "the other one answers", v.servedBy(to))
			all.add(v.gap())
		}
	}
	t.Logf("longest times without an answer: %v", all)
	if from := b; from.has(t) || record(t, from) || !a.has(t) || !record(t, a) {
		t.Error("the address is not where it should be")
	}
	// Nobody needs it any more.
	a.Set(nil)
	testenv.Until(t, "a lets it go", func() bool { return !a.has(t) && !record(t, a) })
}

// TestLostHolder: a machine without power is followed by another one.
func TestLostHolder(t *testing.T) {
	l := newLAN(t)
	a, b, client := l.plug(t, "a").start(t, 0), l.plug(t, "b").start(t, 0), l.plug(t, "client")
	a.claim(true)
	v := client.visit(t)
	testenv.Until(t, "a answers", v.servedBy(a))
	v.gap()
	var all gaps
	for range *rounds {
		for _, move := range [][2]*machine{{a, b}, {b, a}} {
			from, to := move[0], move[1]
			from.power(t, false)
			from.look() // or it may miss so short an outage, and win the address back
			to.claim(true)
			testenv.Until(t, "the other one answers", v.servedBy(to))
			all.add(v.gap())
			// It comes back, and believes that it has the address still: it asks first.
			from.power(t, true)
			testenv.Until(t, "the old one lets go", func() bool { return !from.holds() && !from.has(t) })
			from.claim(false)
			if !to.holds() {
				t.Fatal("the new one has let go too")
			}
		}
	}
	t.Logf("longest times without an answer, from the loss on: %v", all)
}

// TestHolderWithoutServers: an owner that cannot know of its successor keeps the
// address, for clients reach it; when it learns of it, the address moves.
func TestHolderWithoutServers(t *testing.T) {
	l := newLAN(t)
	a, b, client := l.plug(t, "a").start(t, 0), l.plug(t, "b").start(t, 0), l.plug(t, "client")
	a.claim(true)
	v := client.visit(t)
	testenv.Until(t, "a answers", v.servedBy(a))
	v.gap()
	b.claim(true)
	testenv.Until(t, "b says why it does not take it", func() bool { return b.log.has("another machine") })
	testenv.Until(t, "a answers still", v.servedBy(a))
	if !a.holds() || b.holds() || b.has(t) {
		t.Error("the address was taken from a living holder")
	}
	// Its agent stops, for an upgrade: nothing changes.
	a.stop()
	if !a.has(t) {
		t.Error("the address went with the agent")
	}
	a.start(t, 0)
	testenv.Until(t, "the new agent has the address of the old one", a.holds)
	a.claim(false)
	testenv.Until(t, "b answers", v.servedBy(b))
	testenv.Until(t, "a lets it go", func() bool { return !a.has(t) })
	t.Logf("longest time without an answer: %v", v.gap())
}

// TestStranger: what another machine was given by hand is its own.
func TestStranger(t *testing.T) {
	l := newLAN(t)
	a, stranger := l.plug(t, "a"), l.plug(t, "stranger")
	told := make(chan string, 1)
	a.trouble = func(addr netip.Addr, why string) {
		select {
		case told <- addr.String() + ": " + why:
		default: // more than is looked at
		}
	}
	a.start(t, 0)
	stranger.put(t)
	a.claim(true)
	testenv.Until(t, "a says why it does not take it", func() bool {
		select {
		case got := <-told:
			if !strings.HasPrefix(got, shared.String()+": address conflict: another machine (") {
				t.Errorf("told %q", got)
			}
			return true
		default:
			return false
		}
	})
	if a.holds() || a.has(t) {
		t.Error("the address was taken")
	}
	stranger.power(t, false)
	testenv.Until(t, "a takes it when it is free", a.holds)
	// It comes with the address, and says so: an owner lets go.
	stranger.power(t, true)
	k := Keeper{node: &stranger.ns}
	h, err := k.handle()
	if err != nil {
		t.Fatal(err)
	}
	defer h.Close()
	at := &vipInterface{}
	if at.link, err = h.LinkByName("eth0"); err != nil {
		t.Fatal(err)
	}
	at.mac = macAddr(at.link.Attrs().HardwareAddr)
	line, err := k.openSocket(at)
	if err != nil {
		t.Fatal(err)
	}
	defer line.Close()
	testenv.Until(t, "a lets go", func() bool {
		if _, err := line.Write(packet{from: at.mac, sender: shared, target: shared}.frame()); err != nil {
			t.Fatal(err)
		}
		return !a.holds() && !a.has(t)
	})
}

// TestLinkDownAndUp: a cable that was out for a moment costs no address, and one
// that was out for longer takes none back.
func TestLinkDownAndUp(t *testing.T) {
	l := newLAN(t)
	a, client := l.plug(t, "a").start(t, 0), l.plug(t, "client")
	a.claim(true)
	v := client.visit(t)
	testenv.Until(t, "a answers", v.servedBy(a))
	for range *rounds {
		a.link(t, false)
		a.link(t, true)
		up := time.Now()
		testenv.Until(t, "a answers again", v.servedAfter(up))
		t.Logf("answered %v after the link was up", time.Since(up))
	}
	if !a.holds() {
		t.Error("the address was given up")
	}
}

// TestLifetime: an address whose process is gone leaves the machine by itself, and
// one that may follow does not wait for that.
func TestLifetime(t *testing.T) {
	l := newLAN(t)
	const life = 2 * MinLifetime // to do all that follows on a busy machine
	a, b, c := l.plug(t, "a").start(t, life), l.plug(t, "b").start(t, life), l.plug(t, "c").start(t, life)
	servers := []netip.Addr{a.ip, b.ip}
	a.claim(true, servers...)
	testenv.Until(t, "a has the address", a.holds)
	a.stop() // as if it was killed: nothing is taken off
	if !record(t, a) {
		t.Fatal("a stopped process has tidied up; this test is of one that could not")
	}
	c.claim(true) // it may take it from nobody
	b.claim(true, servers...)
	testenv.Until(t, "b has the address", b.holds)
	if c.holds() {
		t.Error("c has taken the address too")
	}
	testenv.Until(t, "the kernel takes it from a", func() bool { return !a.has(t) })
	if !b.has(t) {
		t.Error("b does not renew it")
	}
}

func TestConfig(t *testing.T) {
	for _, bad := range []Config{{Dir: "relative"}, {Dir: t.TempDir(), Lifetime: time.Second}, {Dir: t.TempDir(), Lifetime: 3500 * time.Millisecond}} {
		if _, err := New(bad); err == nil {
			t.Errorf("%+v was accepted", bad)
		}
	}
}
