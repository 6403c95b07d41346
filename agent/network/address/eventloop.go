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

// eventLoop is one run of a Keeper. One goroutine owns its state; the others only read sockets.
type eventLoop struct {
	*Keeper
	foreignSince map[netip.Addr]time.Time // see dropRouted

	node     *netlink.Handle
	claims   map[netip.Addr]*vipState
	sockets  map[segment]*packetSocket
	events   chan linkEvent
	readers  sync.WaitGroup
	lastSync time.Time
	sweepAt  time.Time // when the tables of handovers are removed; zero if there are none
}

// vipState is a claim with its interface.
type vipState struct {
	claim
	iface *vipInterface // nil while there is none
	// permanent is set if this process has assigned the address without a lifetime.
	permanent bool
	// muted is set if the address has been left on the interface after a handover.
	muted bool
	// The errors that were logged last: of finding the interface, and of acting on it.
	interfaceErr, claimErr string
}

type linkEvent struct {
	segment segment
	down    bool // the interface went down, and may be up again by now
	packet
}

func (loop *eventLoop) run(ctx context.Context) error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			loop.sync(time.Now()) // for the last lifetimes
			return nil
		case <-loop.kick:
			loop.sync(time.Now())
		case event := <-loop.events:
			loop.handleEvent(event)
		case <-timer.C:
		}
		loop.handleQueued()
		timer.Reset(time.Until(loop.tick(time.Now())))
	}
}

func (loop *eventLoop) handleEvent(event linkEvent) {
	loop.syncIfDue(time.Now()) // after a pause, the state is outdated
	loop.receive(time.Now(), event)
}

// handleQueued comes before the timeouts, because a probe whose reply is in the queue is not unanswered.
// Its limit keeps a flood of packets from delaying them for ever.
func (loop *eventLoop) handleQueued() {
	for range cap(loop.events) {
		select {
		case event := <-loop.events:
			loop.handleEvent(event)
		default:
			return
		}
	}
}

func (loop *eventLoop) syncIfDue(now time.Time) {
	if now.Sub(loop.lastSync) >= syncInterval {
		loop.sync(now)
	}
}

// tick performs the actions that are due, and returns when the next one is.
func (loop *eventLoop) tick(now time.Time) time.Time {
	loop.syncIfDue(now)
	if !loop.sweepAt.IsZero() && now.After(loop.sweepAt) {
		loop.sweepAt = time.Time{}
		loop.removeHandoverTables()
	}
	next := loop.lastSync.Add(syncInterval)
	for _, v := range loop.claims {
		if v.iface == nil || !v.iface.up {
			continue
		}
		loop.perform(now, v, v.watchRivals(now)|v.tick(now))
		if !v.idle() && v.next.Before(next) {
			next = v.next
		}
	}
	return next
}

// sync reconciles the desired state, the claims and the machine's addresses.
func (loop *eventLoop) sync(now time.Time) {
	wasPaused := !loop.lastSync.IsZero() && now.Sub(loop.lastSync) > 3*syncInterval
	loop.lastSync = now
	loop.mu.Lock()
	want, isolated := maps.Clone(loop.want), loop.isolated
	loop.mu.Unlock()
	loop.dropRouted(now, want)
	var machine *links
	if len(want) > 0 {
		var err error
		if machine, err = readLinks(loop.node); err != nil {
			loop.logger.Warn("cannot maintain VIPs", "error", err)
			return
		}
	}
	for addr, claim := range want {
		v := loop.claims[addr]
		if v == nil {
			v = loop.restore(addr)
			loop.claims[addr] = v
		}
		v.set(now, claim)
		v.setIsolated(now, isolated)
		loop.report(v, &v.interfaceErr, loop.syncInterface(now, v, machine, wasPaused))
	}
	for addr, v := range loop.claims {
		if _, ok := want[addr]; !ok {
			if err := loop.release(loop.node, addr); err != nil {
				loop.report(v, &v.claimErr, err)
				continue
			}
			if v.held {
				loop.logger.Info("VIP released", "address", addr)
			}
			delete(loop.claims, addr)
		}
	}
	loop.publish()
	loop.closeUnused()
}

// restore creates the state of a VIP, which an earlier process may have owned.
func (loop *eventLoop) restore(addr netip.Addr) *vipState {
	v := &vipState{claim: claim{addr: addr}}
	if _, err := os.Stat(loop.record(addr)); err == nil {
		v.held, v.unconfirmed = true, true
	}
	return v
}

// syncInterface finds the VIP's interface, and keeps an owned VIP assigned to it.
func (loop *eventLoop) syncInterface(now time.Time, v *vipState, machine *links, wasPaused bool) error {
	before := v.iface
	if v.idle() {
		return nil
	}
	iface, err := loop.find(machine, v.addr)
	if err != nil {
		return err // v.iface stays: an interface may lose its addresses for a moment
	}
	index := iface.segment
	if !iface.loopback && (loop.sockets[index] == nil || loop.sockets[index].mac != iface.mac) {
		if err := loop.listen(iface); err != nil {
			return err
		}
	}
	v.iface, v.mac = iface, iface.mac
	if before != nil && before.segment != index && v.held {
		if err := remove(loop.node, v.addr); err != nil {
			return err
		}
		iface.assigned = false
	}
	if wasPaused || iface.up && before != nil && !before.up {
		v.reconfirm(now)
	}
	switch {
	case v.onlyExpects():
	case v.muted: // it is wanted here again
		return loop.unmute(v)
	case v.held && v.unconfirmed && !iface.assigned:
		v.expired(now) // the record stays, in case this process ends before it has the VIP again
	case v.held && (!iface.assigned || !v.permanent || loop.lifetime(v) > 0):
		return loop.assign(v)
	}
	return nil
}

func (loop *eventLoop) lifetime(v *vipState) time.Duration {
	if v.Lifetime > 0 {
		return max(v.Lifetime, MinLifetime)
	}
	return loop.cfg.Lifetime
}

func (loop *eventLoop) assign(v *vipState) error {
	life := loop.lifetime(v)
	err := assign(loop.node, v.iface.link, v.addr, life)
	v.permanent = err == nil && life == 0
	return err
}

func (loop *eventLoop) receive(now time.Time, p linkEvent) {
	for _, v := range loop.claims {
		switch {
		case v.iface == nil || v.iface.segment != p.segment, loop.isProxyReply(v, p.packet):
		case p.down:
			// When a later sync finds it up, it checks for another owner.
			iface := *v.iface
			iface.up, v.iface = false, &iface
		default:
			actions := v.receive(now, p.packet)
			loop.dismissRouter(v)
			loop.perform(now, v, actions)
		}
	}
}

// perform executes a claim's actions.
func (loop *eventLoop) perform(now time.Time, v *vipState, actions action) {
	if actions == 0 {
		return
	}
	var errs []error
	if actions&relay != 0 {
		errs = append(errs, loop.relay(now, v))
	}
	if actions&linger != 0 {
		if err := loop.linger(now, v); err != nil {
			errs, actions = append(errs, err), actions|release
		}
	}
	if actions&acquire != 0 {
		if err := loop.acquire(v); err != nil {
			v.held, v.next = false, now.Add(time.Second)
			loop.report(v, &v.claimErr, err)
			return
		}
		loop.logger.Info("VIP acquired", "address", v.addr, "interface", v.iface.link.Attrs().Name)
	}
	if actions&release != 0 {
		errs = append(errs, loop.release(loop.node, v.addr))
		loop.logger.Info("VIP released: another machine owns it now", "address", v.addr, "machine", v.conflictMAC)
	}
	if actions&announce != 0 {
		errs = append(errs, loop.send(v, v.addr, v.addr))
	}
	if actions&probe != 0 {
		errs = append(errs, loop.send(v, v.iface.family.Unspecified(), v.addr))
	}
	if actions&check != 0 {
		errs = append(errs, loop.send(v, v.iface.ip, v.addr))
	}
	if actions&identify != 0 {
		for _, addr := range v.From {
			if v.iface.family.Has(addr) {
				errs = append(errs, loop.send(v, v.iface.family.Unspecified(), addr))
			}
		}
	}
	if actions&(acquire|release|linger) != 0 {
		loop.publish()
	}
	err := errors.Join(errs...)
	if err == nil && v.Mine && v.held && v.rival.isConflict() {
		err = fmt.Errorf("address conflict: another machine (%s) replies to %s for it too", v.rival.mac, protocols[v.iface.family])
	} else if err == nil && v.Mine && !v.held && v.conflicts > 2*probeCount {
		err = fmt.Errorf("address conflict: another machine (%s) replies to %s for it", v.conflictMAC, protocols[v.iface.family])
	}
	loop.report(v, &v.claimErr, err)
}

func (loop *eventLoop) acquire(v *vipState) error {
	if err := os.WriteFile(loop.record(v.addr), nil, 0o600); err != nil {
		return fmt.Errorf("record the VIP: %w", err)
	}
	return loop.assign(v)
}

func (loop *eventLoop) send(v *vipState, sender, target netip.Addr) error {
	if v.iface.loopback {
		return nil
	}
	socket := loop.sockets[v.iface.segment]
	if socket == nil {
		return errors.New("its interface is gone")
	}
	p := packet{from: v.mac, sender: sender, target: target}
	var frame []byte
	if v.iface.family == nft.IPv6 {
		frame = p.frame6(v.iface.ip)
	} else {
		frame = p.frame()
	}
	if _, err := socket.Write(frame); err != nil && !isGone(err) {
		return fmt.Errorf("send %s on interface %s: %w", protocols[v.iface.family], v.iface.link.Attrs().Name, err)
	}
	return nil // an interface that is down announces when it comes up
}

// report logs an error once, and calls Trouble each time.
func (loop *eventLoop) report(v *vipState, logged *string, err error) {
	problem := ""
	if err != nil {
		problem = err.Error()
		if v.Mine && !v.held && loop.Trouble != nil {
			loop.Trouble(v.addr, problem)
		}
	}
	if problem != "" && problem != *logged {
		loop.logger.Warn("VIP error", "address", v.addr, "error", problem)
	}
	*logged = problem
}

func (loop *eventLoop) publish() {
	var held []netip.Addr
	conflicts := map[netip.Addr]string{}
	for addr, v := range loop.claims {
		if v.Mine && v.rival.isConflict() {
			conflicts[addr] = v.rival.mac.String()
		}
		if v.held {
			held = append(held, addr)
		}
	}
	slices.SortFunc(held, netip.Addr.Compare)
	loop.mu.Lock()
	loop.held, loop.conflicts = held, conflicts
	loop.mu.Unlock()
}

// listen opens a packet socket on the interface, and forwards its packets to the loop.
func (loop *eventLoop) listen(iface *vipInterface) error {
	index, decode := iface.segment, parse
	if iface.family == nft.IPv6 {
		decode = parse6
	}
	if old := loop.sockets[index]; old != nil {
		_ = old.Close() // nothing is written that could be lost
	}
	socket, err := loop.openSocket(iface)
	if err != nil {
		return err
	}
	loop.sockets[index] = socket
	loop.readers.Go(func() {
		frame := make([]byte, maxFrameLen6)
		for {
			n, err := socket.Read(frame)
			down := isGone(err) // once, when the interface goes down
			if err != nil && !down {
				return // it was closed
			}
			if p, ok := decode(frame[:n]); down || ok && p.from != socket.mac {
				select {
				case loop.events <- linkEvent{index, down, p}:
				default: // the queue is full; important packets are repeated
				}
			}
		}
	})
	return nil
}

// closeUnused closes the sockets of segments without an active claim.
func (loop *eventLoop) closeUnused() {
	for index, socket := range loop.sockets {
		used := false
		for _, v := range loop.claims {
			used = used || v.iface != nil && !v.idle() && v.iface.segment == index
		}
		if !used {
			_ = socket.Close()
			delete(loop.sockets, index)
		}
	}
}

func (loop *eventLoop) close() {
	for _, socket := range loop.sockets {
		_ = socket.Close()
	}
	loop.readers.Wait()
}
