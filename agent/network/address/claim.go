package address

import (
	"bytes"
	"net/netip"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/api/backoff"
)

const (
	// askInterval is the time between two questions, and how long the answer to
	// the last one is waited for. RFC 5227 waits for seconds, for machines that are
	// just being plugged in; here clients wait, and every machine has long been up.
	askInterval = 200 * time.Millisecond
	// questions that nobody answers make an address free. One is enough for an address
	// at which any of the machines may answer.
	questions = 3
	// patience is the longest time between two questions about an address that
	// somebody else keeps.
	patience = 5 * time.Second
	// announceInterval is how often a holder announces itself: switches and
	// neighbours forget.
	announceInterval = time.Minute
	// firstAnnouncement is the pause after the first one; it doubles until it is that
	// long. Neighbours do not listen for a second after they have heard something else.
	firstAnnouncement = 100 * time.Millisecond
)

// deed is what a claim wants to have done, any of these at once.
type deed int

const (
	ask      deed = 1 << iota // whether anybody has the address, which this machine does not claim
	check                     // whether another machine has the address too
	identify                  // ask for the addresses that the machines named by From have
	take                      // put the address on the interface
	announce
	drop // take it off
)

// claim is what this machine does about one address. It has no clock and sends
// nothing: its methods return what is to be done.
type claim struct {
	Claim
	addr netip.Addr
	own  hardware // of the interface

	held bool
	// doubt: another machine may have taken it while this one could not hear.
	doubt    bool
	isolated bool // this machine hears no other; see Keeper.SetIsolated
	// inherited: another machine of the cluster had it, so no stranger does, and one question is enough.
	inherited bool
	asked     int       // questions since anybody has answered
	refused   int       // times that somebody has answered
	told      int       // announcements since it was taken
	rival     hardware  // who answered last
	next      time.Time // when there is something to do without being asked
	spoke     time.Time // when it last let others have it
}

// set takes what is wanted now.
func (c *claim) set(now time.Time, want Claim) {
	if want.Mine != c.Mine {
		c.next, c.asked, c.refused, c.told = now, 0, 0, 0
	}
	c.Claim, c.inherited = want, c.inherited || !want.Mine
}

func (c *claim) setIsolated(now time.Time, isolated bool) {
	if isolated && !c.isolated && c.held {
		c.wonder(now)
	}
	c.isolated = isolated
}

// idle says that there is nothing to hold and nothing to get.
func (c *claim) idle() bool { return !c.held && !c.Mine }

// tick does what is due.
func (c *claim) tick(now time.Time) deed {
	if c.idle() || now.Before(c.next) {
		return 0
	}
	switch {
	case c.held && !c.Mine:
		c.next = now.Add(time.Second)
		return c.offer(now)
	case c.held && c.doubt && c.isolated:
		c.asked = 0
	case c.held && !c.doubt:
		return c.announce(now)
	case c.asked == questions && c.held:
		c.doubt, c.told = false, 0
		return c.announce(now)
	case c.asked == questions, c.asked == 1 && !c.held && (len(c.From) > 0 || c.inherited && c.refused == 0):
		return c.take(now)
	}
	c.asked++
	c.next = now.Add(askInterval)
	if c.held {
		return check
	}
	return ask
}

// wonder makes a holder that has heard nothing for a while ask before it goes on.
func (c *claim) wonder(now time.Time) {
	c.doubt, c.asked, c.next = c.held, 0, now
}

func (c *claim) take(now time.Time) deed {
	c.held, c.doubt, c.asked, c.refused, c.told = true, false, 0, 0, 0
	return take | c.announce(now)
}

func (c *claim) announce(now time.Time) deed {
	c.next = now.Add(backoff.Exponential{Base: firstAnnouncement, Limit: announceInterval}.Delay(c.told))
	c.told = min(c.told+1, 10)
	return announce
}

// offer lets the machine that is to have the address know that it may: who asks
// for an address claims none. This machine keeps it until the other one has it.
func (c *claim) offer(now time.Time) deed {
	if now.Sub(c.spoke) < askInterval/2 {
		return 0 // two that offer it to each other must not fill the network
	}
	c.spoke = now
	return ask
}

// hear takes what another machine has said.
func (c *claim) hear(now time.Time, p packet) deed {
	switch {
	case p.from == c.own || c.idle():
		return 0
	case c.held:
		return c.hearAsHolder(now, p)
	case p.isQuestion() && p.target == c.addr:
		if p.from == c.rival {
			return c.take(now) // it was offered
		}
		if bytes.Compare(p.from[:], c.own[:]) < 0 {
			// Two want it, and one has to be first; or it was offered before this
			// machine has asked, which it does now.
			c.asked, c.next = 0, now.Add(askInterval)
		}
	case p.sender == c.addr:
		c.asked, c.refused, c.rival = 0, c.refused+1, p.from
		c.next = now.Add(min(time.Duration(c.refused)*askInterval, patience))
		if len(c.From) > 0 {
			return identify
		}
	case p.from == c.rival && slices.Contains(c.From, p.sender):
		return c.take(now)
	}
	return 0
}

func (c *claim) hearAsHolder(now time.Time, p packet) deed {
	switch {
	case p.sender == c.addr && (c.doubt || p.isAnnouncement()):
		c.held, c.doubt, c.rival, c.asked, c.next = false, false, p.from, 0, now.Add(time.Second)
		return drop
	case !c.Mine && p.isQuestion() && p.target == c.addr:
		return c.offer(now)
	case !c.doubt && p.isQuestion() && p.target == c.addr && now.Sub(c.spoke) >= askInterval:
		c.spoke = now // an earlier holder has returned, and lets go only when it hears this
		return announce
	}
	return 0
}
