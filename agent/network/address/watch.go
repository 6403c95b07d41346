package address

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/shepherd-project/shepherd/agent/network/nft"
)

// watch is one run of a Keeper: one goroutine does everything but listen.
type watch struct {
	*Keeper
	node   *netlink.Handle
	claims map[netip.Addr]*holding
	lines  map[segment]*line
	heard  chan heard
	ears   sync.WaitGroup
	looked time.Time
}

// holding is a claim with the place where it is made.
type holding struct {
	claim
	at *place // nil while there is none
	// As last said: why it has no place, and what is wrong there.
	homeless, trouble string
}

type heard struct {
	segment segment
	down    bool // the interface went down, and may be up again by now
	packet
}

func (w *watch) run(ctx context.Context) error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-w.kick:
			w.look(time.Now())
		case h := <-w.heard:
			w.hear(time.Now(), h)
		case <-timer.C:
		}
		timer.Reset(time.Until(w.tick(time.Now())))
	}
}

// tick does what is due and returns when something is again.
func (w *watch) tick(now time.Time) time.Time {
	if now.Sub(w.looked) >= lookInterval {
		w.look(now)
	}
	next := w.looked.Add(lookInterval)
	for _, h := range w.claims {
		if h.at == nil || !h.at.up {
			continue
		}
		w.do(now, h, h.tick(now))
		if !h.idle() && h.next.Before(next) {
			next = h.next
		}
	}
	return next
}

// look compares what is wanted, what is held, and what the machine has.
func (w *watch) look(now time.Time) {
	asleep := !w.looked.IsZero() && now.Sub(w.looked) > 3*lookInterval
	w.looked = now
	w.mu.Lock()
	want, isolated := maps.Clone(w.want), w.isolated
	w.mu.Unlock()
	var machine *links
	if len(want) > 0 {
		var err error
		if machine, err = readLinks(w.node); err != nil {
			w.logger.Warn("cannot maintain VIPs", "error", err)
			return
		}
	}
	for addr, claim := range want {
		h := w.claims[addr]
		if h == nil {
			h = w.begin(addr)
			w.claims[addr] = h
		}
		h.set(now, claim)
		h.setIsolated(now, isolated)
		w.say(h, &h.homeless, w.settle(now, h, machine, asleep))
	}
	for addr, h := range w.claims {
		if _, ok := want[addr]; !ok {
			if err := w.letGo(w.node, addr); err != nil {
				w.say(h, &h.trouble, err)
				continue
			}
			if h.held {
				w.logger.Info("VIP released", "address", addr)
			}
			delete(w.claims, addr)
		}
	}
	w.publish()
	w.closeUnused()
}

// begin finds an address that an earlier process has held.
func (w *watch) begin(addr netip.Addr) *holding {
	h := &holding{claim: claim{addr: addr}}
	if _, err := os.Stat(w.record(addr)); err == nil {
		h.held, h.doubt = true, true
	}
	return h
}

// settle finds the interface for the address, and keeps what is held on it.
func (w *watch) settle(now time.Time, h *holding, machine *links, asleep bool) error {
	before := h.at
	if h.idle() {
		return nil
	}
	at, err := machine.find(h.addr)
	if err != nil {
		return err // at stays: an interface may lose its addresses for a moment
	}
	index := at.segment
	if w.lines[index] == nil || w.lines[index].own != at.own {
		if err := w.listen(at); err != nil {
			return err
		}
	}
	h.at, h.own = at, at.own
	if before != nil && before.segment != index && h.held {
		if err := remove(w.node, h.addr); err != nil {
			return err
		}
		at.there = false
	}
	if asleep || at.up && before != nil && !before.up {
		h.wonder(now)
	}
	if h.held && (!at.there || w.cfg.Lifetime > 0) {
		return put(w.node, at.link, h.addr, w.cfg.Lifetime)
	}
	return nil
}

func (w *watch) hear(now time.Time, p heard) {
	for _, h := range w.claims {
		switch {
		case h.at == nil || h.at.segment != p.segment:
		case p.down:
			// The next look finds it up, if it is, and asks who has the address now.
			at := *h.at
			at.up, h.at = false, &at
		default:
			w.do(now, h, h.hear(now, p.packet))
		}
	}
}

// do does what a claim wants.
func (w *watch) do(now time.Time, h *holding, d deed) {
	if d == 0 {
		return
	}
	var errs []error
	if d&take != 0 {
		if err := w.take(h); err != nil {
			h.held, h.next = false, now.Add(time.Second)
			w.say(h, &h.trouble, err)
			return
		}
		w.logger.Info("VIP acquired", "address", h.addr, "interface", h.at.link.Attrs().Name)
	}
	if d&drop != 0 {
		errs = append(errs, w.letGo(w.node, h.addr))
		w.logger.Info("VIP released: another machine owns it now", "address", h.addr, "machine", h.rival)
	}
	if d&announce != 0 {
		errs = append(errs, w.send(h, h.addr, h.addr))
	}
	if d&ask != 0 {
		errs = append(errs, w.send(h, h.at.family.Unspecified(), h.addr))
	}
	if d&check != 0 {
		errs = append(errs, w.send(h, h.at.ip, h.addr))
	}
	if d&identify != 0 {
		for _, addr := range h.From {
			if h.at.family.Has(addr) {
				errs = append(errs, w.send(h, h.at.family.Unspecified(), addr))
			}
		}
	}
	if d&(take|drop) != 0 {
		w.publish()
	}
	err := errors.Join(errs...)
	if err == nil && h.Mine && !h.held && h.refused > 2*questions {
		err = fmt.Errorf("address conflict: another machine (%s) replies to %s for it", h.rival, protocols[h.at.family])
	}
	w.say(h, &h.trouble, err)
}

func (w *watch) take(h *holding) error {
	if err := os.WriteFile(w.record(h.addr), nil, 0o600); err != nil {
		return fmt.Errorf("record the VIP: %w", err)
	}
	return put(w.node, h.at.link, h.addr, w.cfg.Lifetime)
}

func (w *watch) send(h *holding, sender, target netip.Addr) error {
	l := w.lines[h.at.segment]
	if l == nil {
		return errors.New("its interface is gone")
	}
	p := packet{from: h.own, sender: sender, target: target}
	var frame []byte
	if h.at.family == nft.IPv6 {
		frame = p.frame6(h.at.ip)
	} else {
		frame = p.frame()
	}
	if _, err := l.Write(frame); err != nil && !isGone(err) {
		return fmt.Errorf("send %s on interface %s: %w", protocols[h.at.family], h.at.link.Attrs().Name, err)
	}
	return nil // an interface that is down speaks when it is up again
}

// say logs a problem once, and tells who wants to know of it each time.
func (w *watch) say(h *holding, said *string, err error) {
	problem := ""
	if err != nil {
		problem = err.Error()
		if h.Mine && !h.held && w.Trouble != nil {
			w.Trouble(h.addr, problem)
		}
	}
	if problem != "" && problem != *said {
		w.logger.Warn("VIP error", "address", h.addr, "error", problem)
	}
	*said = problem
}

func (w *watch) publish() {
	var held []netip.Addr
	for addr, h := range w.claims {
		if h.held {
			held = append(held, addr)
		}
	}
	slices.SortFunc(held, netip.Addr.Compare)
	w.mu.Lock()
	w.held = held
	w.mu.Unlock()
}

// listen passes on what is said on an interface.
func (w *watch) listen(at *place) error {
	index, decode := at.segment, parse
	if at.family == nft.IPv6 {
		decode = parse6
	}
	if old := w.lines[index]; old != nil {
		_ = old.Close() // nothing is written that could be lost
	}
	l, err := w.openLine(at)
	if err != nil {
		return err
	}
	w.lines[index] = l
	w.ears.Go(func() {
		frame := make([]byte, maxFrameLen6)
		for {
			n, err := l.Read(frame)
			down := isGone(err) // once, when the interface goes down
			if err != nil && !down {
				return // it was closed
			}
			if p, ok := decode(frame[:n]); down || ok && p.from != l.own {
				select {
				case w.heard <- heard{index, down, p}:
				default: // more than can be followed; what matters is said again
				}
			}
		}
	})
	return nil
}

// closeUnused stops to listen where no address is.
func (w *watch) closeUnused() {
	for index, l := range w.lines {
		used := false
		for _, h := range w.claims {
			used = used || h.at != nil && !h.idle() && h.at.segment == index
		}
		if !used {
			_ = l.Close()
			delete(w.lines, index)
		}
	}
}

func (w *watch) close() {
	for _, l := range w.lines {
		_ = l.Close()
	}
	w.ears.Wait()
}
