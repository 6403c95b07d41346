package address

import (
	"bytes"
	"net/netip"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/api/base/backoff"
)

const (
	// probeInterval is the time between two probes, and the timeout of the last one. RFC 5227 waits for
	// seconds, because it expects hosts that have just been connected. Here clients are waiting, and every
	// machine has long been up.
	probeInterval = 200 * time.Millisecond
	// probeCount unanswered probes show that an address is free. One is enough for an address that any of
	// the cluster's machines may serve.
	probeCount = 3
	// maxProbeBackoff is the longest time between two probes of an address that another machine has.
	maxProbeBackoff = 5 * time.Second
	// announceInterval is how often the owner announces a VIP, because the tables of switches and
	// neighbours expire.
	announceInterval = time.Minute
	// firstAnnouncement is the delay after the first announcement. It doubles up to announceInterval.
	// Repeats are needed because a neighbour ignores updates for a second after the previous one.
	firstAnnouncement = 100 * time.Millisecond
	// rivalInterval is how often a VIP is announced while the machine from which it was taken still replies
	// for it. rivalDelay lets that machine's reply to a neighbour go first, so that the announcement wins.
	// It also lets an owner read the packets that follow a probe, before it responds.
	rivalInterval, rivalDelay = 500 * time.Millisecond, 20 * time.Millisecond
	// deposedTime is how long a machine that has lost a VIP does not take it back by force. Its claim is
	// probably outdated, and it is about to learn that. For as long, its successor does not yield to it.
	deposedTime = 3 * time.Second
)

// action is a bit set of the steps that a claim requests.
type action int

const (
	probe    action = 1 << iota // send an ARP probe, which does not claim the address
	check                       // send an ordinary request for it, to find a second owner
	identify                    // probe the addresses in From, to learn their MAC addresses
	acquire                     // put the address on the interface
	announce
	release // remove it from the interface
	relay   // before acquire: send the packets of older connections to the previous owner
	linger  // instead of release: serve the open connections for a while
)

// claim is the state machine for one VIP. It has no clock and does no I/O: its methods return actions.
type claim struct {
	Claim
	addr netip.Addr
	mac  macAddr // of the interface

	held bool
	// unconfirmed is set if another machine may have acquired the VIP while this one could not receive.
	unconfirmed bool
	isolated    bool // this machine reaches no other; see Keeper.SetIsolated
	// inherited is set if another machine of the cluster had the VIP. So no foreign host has it, and one
	// probe is enough.
	inherited     bool
	probes        int       // sent since the last reply
	conflicts     int       // replies from other machines
	announcements int       // sent since the VIP was acquired
	conflictMAC   macAddr   // of the machine that replied last
	next          time.Time // when the next timed action is due
	lastReply     time.Time // when it last offered or defended the VIP
	deposed       time.Time // when it last lost the VIP without being told
	takenOver     time.Time // when it last took the VIP from conflictMAC
	// forced is set if the VIP was taken from conflictMAC without its consent. That machine's agent may be
	// frozen, and then its kernel keeps replying.
	forced    bool
	rivalSeen time.Time // when it last did

	vacancy   vacancy
	rival     rival
	router    macAddr   // replies for the VIP without having it, or is zero
	nextCheck time.Time // when the owner next asks for a rival
}

// set records the desired state.
func (c *claim) set(now time.Time, want Claim) {
	if want.Mine != c.Mine {
		c.next, c.probes, c.conflicts, c.announcements, c.deposed = now, 0, 0, 0, time.Time{}
	} else if !c.held && len(c.From) == 0 && len(want.From) > 0 && c.conflicts > 0 {
		c.next = now // no need to wait out the backoff
	}
	c.followVacancy(now, want)
	c.Claim, c.inherited = want, c.inherited || !want.Mine
}

func (c *claim) setIsolated(now time.Time, isolated bool) {
	if isolated && !c.isolated && c.held {
		c.reconfirm(now)
	}
	if isolated {
		c.vacancy.abandon() // no reply would arrive
	}
	c.isolated = isolated
}

// idle reports whether this machine neither has, wants nor expects the VIP.
func (c *claim) idle() bool { return !c.held && !c.Mine && !c.Expected }

// tick does what is due.
func (c *claim) tick(now time.Time) action {
	if c.idle() || now.Before(c.next) {
		return 0
	}
	switch {
	case c.onlyExpects():
		return c.checkVacancy(now)
	case c.held && !c.Mine:
		c.next = now.Add(time.Second)
		return c.offer(now)
	case c.held && c.unconfirmed && c.isolated:
		c.probes = 0
	case c.held && !c.unconfirmed:
		return c.announce(now)
	case c.probes == probeCount && c.held:
		c.unconfirmed, c.announcements = false, 0
		return c.announce(now)
	case c.probes == probeCount, c.probes == 1 && !c.held && (len(c.From) > 0 || c.inherited && c.conflicts == 0):
		return c.acquire(now)
	}
	c.probes++
	c.next = now.Add(probeInterval)
	if c.held {
		return check
	}
	return probe
}

// reconfirm makes an owner that may have missed packets check for a second owner before it announces
// again.
func (c *claim) reconfirm(now time.Time) {
	c.unconfirmed, c.probes, c.next = c.held, 0, now
}

func (c *claim) acquire(now time.Time) action {
	c.held, c.unconfirmed, c.forced, c.probes, c.conflicts, c.announcements = true, c.isolated, false, 0, 0, 0
	return acquire | c.announce(now)
}

// takeOver acquires the VIP from conflictMAC, which has offered it or is known to be in From.
func (c *claim) takeOver(now time.Time, offered bool) action {
	actions := c.acquire(now)
	c.takenOver = now
	if c.forced = !offered; c.Handover {
		actions |= relay
	}
	return actions
}

// mayForce reports whether the VIP may be taken without consent. In a handover, the offer gets some time.
func (c *claim) mayForce(now time.Time) bool {
	return len(c.From) > 0 && !c.isDeposed(now) && (!c.Handover || c.conflicts >= probeCount)
}

func (c *claim) isDeposed(now time.Time) bool { return now.Sub(c.deposed) < deposedTime }

// isFromPredecessor reports whether a packet comes from the machine that has just lost the VIP to this one.
// That machine may not have read this one's announcement yet, and releases the VIP when it does.
func (c *claim) isFromPredecessor(now time.Time, p packet) bool {
	return p.from == c.conflictMAC && now.Sub(c.takenOver) < deposedTime
}

// expired records that the kernel has removed the VIP while this process did not run. Another machine may
// own it by now, so it has to be acquired anew.
func (c *claim) expired(now time.Time) {
	c.held, c.unconfirmed, c.probes, c.next, c.deposed = false, false, 0, now, now
}

func (c *claim) announce(now time.Time) action {
	c.next = now.Add(backoff.Exponential{Base: firstAnnouncement, Limit: announceInterval}.Delay(c.announcements))
	if c.announcements = min(c.announcements+1, 10); c.forced {
		return announce | check
	}
	return announce
}

// offer tells the successor that it may acquire the VIP. The signal is a probe, whose sender claims no
// address. This machine keeps the VIP until the successor announces it.
func (c *claim) offer(now time.Time) action {
	if now.Sub(c.lastReply) < probeInterval/2 {
		return 0 // two machines that offer it to each other must not flood the network
	}
	c.lastReply = now
	return probe
}

// receive handles a packet from another machine.
func (c *claim) receive(now time.Time, p packet) action {
	if p.from == c.mac || c.idle() {
		return 0
	}
	c.noteRival(now, p)
	switch {
	case c.held:
		return c.receiveAsOwner(now, p)
	case c.onlyExpects():
		if p.sender == c.addr {
			c.vacancy.abandon()
		}
	case p.isProbe() && p.target == c.addr:
		if p.from == c.conflictMAC && !c.isDeposed(now) {
			return c.takeOver(now, true)
		}
		if bytes.Compare(p.from[:], c.mac[:]) < 0 {
			// Either two machines want it, and the lower MAC address wins; or it was offered before this
			// machine's first probe, which follows now.
			c.probes, c.next = 0, now.Add(probeInterval)
		}
	case p.sender == c.addr:
		c.probes, c.conflicts, c.conflictMAC = 0, c.conflicts+1, p.from
		c.next = now.Add(min(time.Duration(c.conflicts)*probeInterval, maxProbeBackoff))
		if c.mayForce(now) {
			return identify
		}
	case p.from == c.conflictMAC && slices.Contains(c.From, p.sender) && c.mayForce(now):
		return c.takeOver(now, false)
	}
	return 0
}

func (c *claim) receiveAsOwner(now time.Time, p packet) action {
	switch {
	case p.sender == c.addr && p.isAnnouncement() && c.Mine && !c.unconfirmed && c.isFromPredecessor(now, p):
		c.hurry(now.Add(rivalDelay)) // the neighbours have heard it too
	case p.sender == c.addr && (c.unconfirmed || p.isAnnouncement()):
		c.held, c.unconfirmed, c.conflictMAC, c.probes, c.next = false, false, p.from, 0, now.Add(time.Second)
		if c.Mine {
			c.deposed = now
		} else if c.Handover {
			return linger
		}
		return release
	case !c.Mine && p.isProbe() && p.target == c.addr:
		return c.offer(now)
	case !c.unconfirmed && p.isProbe() && p.target == c.addr && now.Sub(c.lastReply) >= probeInterval:
		// An earlier owner may have returned, which releases the VIP only on an announcement. That is not sent
		// at once, because the probe may be an old one of a successor, whose own announcement is still unread.
		c.lastReply = now
		c.hurry(now.Add(rivalDelay))
	case !c.Mine || !c.forced:
	case p.sender == c.addr && p.from == c.conflictMAC:
		c.rivalSeen = now
		c.hurry(now.Add(rivalInterval))
	case p.target == c.addr && now.Sub(c.rivalSeen) < 2*rivalInterval:
		c.hurry(now.Add(rivalDelay))
	}
	return 0
}

// hurry makes the next announcement due by then, and restarts their backoff from there.
func (c *claim) hurry(due time.Time) {
	if c.announcements = min(c.announcements, 3); due.Before(c.next) {
		c.next = due
	}
}
