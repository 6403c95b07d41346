package network

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/agent/network/service"
)

// When one end of a TCP connection is gone, the other end gets a reset. It would otherwise wait for a quarter of
// an hour, or forever if it is idle.
//
// A socket accepts a reset only with the exact sequence number, which conntrack does not report. So each piece of
// evidence goes through three steps:
//
//  1. The connections that it concerns are listed from conntrack, once.
//  2. If it is certain, a rule responds to what they send towards the gone end with a reset (resetrules.go).
//  3. Each surviving end is woken, so that it sends an ACK (wakeup_linux.go).
//
// Without step 2 the ACK travels on, as a keepalive (keepalive.go). A live end acknowledges it, and the node of a
// gone one responds with a reset. So evidence that is not certain leaves no trace in a live connection.
//
// Invariant: the rule names single connections, which were open at the time of the evidence. So new ones work if
// a verdict is wrong or an address is reused, even if no agent runs here to remove the rule.
//
// The evidence comes from podreset_linux.go, nodereset.go and apireset.go.

const (
	// wakeRounds is how often an end is woken, because packets get lost.
	wakeRounds = 5
	// wakePause follows the first round, and then doubles. Linux responds to one stray segment of a connection
	// in 500 ms (tcp_invalid_ratelimit).
	wakePause = 550 * time.Millisecond
	// wakeBatch is how many connections one sync wakes for a piece of evidence. Changes of Services wait meanwhile.
	wakeBatch = 4096
)

// flowEnd is one end of a connection. The client is the one that has opened it.
type flowEnd int

const (
	neitherEnd flowEnd = iota
	clientEnd
	serverEnd
)

// halfOpen is a connection of which one end is gone, or may be.
type halfOpen struct {
	flow
	gone flowEnd
}

// ends returns where both ends really are, without NAT.
func (h *halfOpen) ends() (gone, survivor service.Target) {
	if h.gone == clientEnd {
		return h.client, h.target
	}
	return h.target, h.client
}

// evidence says that ends of connections are gone, and holds the progress of their resets.
type evidence struct {
	cause   string // for the log
	goneEnd func(*flow) flowEnd
	// certain resets the connections whether or not the end still responds.
	certain bool
	// lostNode, if valid, is the pod CIDR of a lost node. The evidence lasts as long as that loss, and other
	// evidence until its last round.
	lostNode netip.Prefix
	// only, if valid, is the address of all gone ends. It makes the listing cheaper.
	only netip.Addr

	listed      bool
	connections []halfOpen
	rounds      int // that are complete
	woken       int // the connections that the current round has woken
	due         time.Time
}

// resets holds the evidence of one IP family. tableMu guards it.
type resets struct {
	evidence []*evidence
	// named are the connections of the certain evidence, as the rule's set has them.
	named []nft.Element
	// keepalives says that some evidence is not certain.
	keepalives bool
	outdated   bool // the evidence has changed since both were computed
}

func (r *resets) add(e *evidence) { r.evidence = append(r.evidence, e) }

func (r *resets) forget(ended func(*evidence) bool) {
	before := len(r.evidence)
	r.evidence = slices.DeleteFunc(r.evidence, ended)
	r.outdated = r.outdated || len(r.evidence) < before
}

// rename brings named and keepalives up to date, and reports whether either has changed.
func (r *resets) rename() bool {
	if !r.outdated {
		return false
	}
	var named []nft.Element
	keepalives := false
	for _, e := range r.evidence {
		if !e.certain {
			keepalives = true
			continue
		}
		for i := range e.connections {
			gone, _ := e.connections[i].ends()
			named = append(named, nft.At(gone.IP).Port(gone.Port).Number(e.connections[i].id).Element())
		}
	}
	named = nft.Sort(named)
	changed := keepalives != r.keepalives || !slices.Equal(named, r.named)
	r.named, r.keepalives, r.outdated = named, keepalives, false
	return changed
}

// syncResets takes the steps that are due. The table of r must be in place, so that no Service leads a new
// connection to a gone end after the listing.
func (s *stack) syncResets(r *rules) error {
	now := time.Now()
	s.noticeServers(now, r.plan)
	err := errors.Join(s.noticeNodes(ownNode{r.podCIDR, r.proxyPorts}), s.listHalfOpen())
	s.resets.forget(func(e *evidence) bool {
		finished := e.rounds == wakeRounds && !now.Before(e.due) && !e.lostNode.IsValid()
		return finished || e.listed && len(e.connections) == 0
	})
	if s.resets.rename() {
		r.resetFlows, r.keepalives = s.resets.named, s.resets.keepalives
		if _, failed := s.writer().Sync(r.table()); failed != nil {
			// A kernel that refuses the rules for keepalives must not block all later changes of the table.
			s.resets.forget(func(e *evidence) bool { return !e.certain })
			s.resets.rename()
			return errors.Join(err, failed)
		}
	}
	for _, e := range s.resets.evidence {
		if e.listed && e.rounds < wakeRounds && !now.Before(e.due) {
			err = errors.Join(err, s.continueRound(e))
		}
	}
	return err
}

// listHalfOpen finds the connections of all new evidence, in one listing.
func (s *stack) listHalfOpen() error {
	fresh := slices.DeleteFunc(slices.Clone(s.resets.evidence), func(e *evidence) bool { return e.listed })
	if len(fresh) == 0 {
		return nil
	}
	found := make([][]halfOpen, len(fresh))
	var only netip.Addr
	if len(fresh) == 1 {
		only = fresh[0].only
	}
	err := s.visitOpenFlows(only, func(f *flow) {
		for i, e := range fresh {
			if gone := e.goneEnd(f); gone != neitherEnd {
				found[i] = append(found[i], halfOpen{*f, gone})
			}
		}
	})
	if err != nil {
		return fmt.Errorf("list the connections to reset: %w", err)
	}
	for i, e := range fresh {
		e.connections, e.listed = found[i], true
		if e.certain && len(e.connections) > 0 {
			s.logger.Info("resetting connections", "cause", e.cause, "connections", len(e.connections))
		}
	}
	s.resets.outdated = true
	return nil
}

// continueRound wakes the next batch of connections, and asks for the sync that goes on.
func (s *stack) continueRound(e *evidence) error {
	batch := e.connections[e.woken:min(e.woken+wakeBatch, len(e.connections))]
	err := s.wake(batch, e.certain)
	if err != nil { // the next round tries again
		err = fmt.Errorf("wake the connections to reset (%s): %w", e.cause, err)
	}
	e.woken += len(batch)
	if e.woken < len(e.connections) {
		s.notify()
		return err
	}
	pause := wakePause << e.rounds
	e.rounds, e.woken, e.due = e.rounds+1, 0, time.Now().Add(pause)
	time.AfterFunc(pause, s.notify)
	return err
}
