package world

import (
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/scripts/sim/internal/machine"
	"github.com/shepherd-project/shepherd/scripts/sim/internal/plan"
)

// syncWait is how long a power cut waits for an fsync to interrupt.
const syncWait = 200 * time.Millisecond

// inject runs a fault from its beginning to its end.
func (w *world) inject(f plan.Fault) {
	targets := []string{w.resolve(f.Target)}
	if f.Target == plan.AllServers {
		targets = w.plan.ServerNames()
	}
	if f.Kind.AwaitsWrite() {
		w.awaitWrite(f)
	}
	if f.Kind == plan.Power {
		select {
		case <-w.daemons[targets[0]].Disk.Syncing():
		case <-time.After(syncWait):
		}
	}
	w.trace.Logf("sim", "fault %v begins on %v", f, targets)
	w.trace.Count("fault " + string(f.Kind))
	var faults sync.WaitGroup
	for _, name := range targets {
		faults.Go(func() {
			end := w.begin(f, name)
			time.Sleep(f.For)
			end()
		})
	}
	faults.Wait()
	w.trace.Logf("sim", "fault %v ends", f)
}

func (w *world) resolve(name string) string {
	if name != plan.Leader {
		return name
	}
	if leader := w.leader(); leader != nil {
		return leader.Name
	}
	return w.servers[0].Name
}

func (w *world) begin(f plan.Fault, name string) (end func()) {
	d := w.daemons[name]
	w.mayDelayOrders(f, name)
	w.noteWrongClock(f, name)
	switch f.Kind {
	case plan.Grow:
		return w.grow()
	case plan.Reset:
		return repeat(f.Amount, func() { w.net.Reset(d.IP) })
	case plan.Isolate, plan.Unplug, plan.Cut, plan.Delay, plan.Refuse:
		return w.breakLinks(f, d)
	case plan.Kill:
		return d.hold()
	case plan.Power, plan.PowerAhead:
		reachable, restore := w.safety.MayBeUnreachable(d.Name), d.cutPower()
		return func() { restore(); reachable() }
	case plan.FullAhead:
		return d.impair(plan.Fault{Kind: plan.FullDisk})
	case plan.Freeze:
		d.freeze(1)
		return func() { d.freeze(-1) }
	case plan.Hang:
		return d.gate.Hang()
	case plan.Fail:
		if d.failDisk == nil {
			return d.gate.Fail()
		}
		end, repair := d.gate.Fail(), d.failDisk()
		return func() { end(); repair() }
	case plan.Stall, plan.Straggle, plan.SlowWrites, plan.SlowDisk, plan.FullDisk, plan.Clock:
		return d.impair(f)
	}
	return w.serversByName[name].begin(f)
}

func (w *world) breakLinks(f plan.Fault, d *daemon) (heal func()) {
	var links []*machine.Link
	ends := []func(){w.safety.MayBeUnreachable(d.Name)}
	both := func(ip netip.Addr) {
		links = append(links, &machine.Link{From: d.IP, To: ip}, &machine.Link{From: ip, To: d.IP})
	}
	switch f.Kind {
	case plan.Isolate:
		for _, s := range w.servers {
			both(s.IP)
		}
	case plan.Unplug:
		for _, ip := range w.net.Addresses() {
			both(ip)
		}
	default:
		link := &machine.Link{From: d.IP, To: machine.Desk, Delay: f.Amount}
		if peer := w.daemons[w.resolve(f.Peer)]; peer != nil {
			link.To, ends = peer.IP, append(ends, w.safety.MayBeUnreachable(peer.Name))
		}
		if f.Kind == plan.Refuse {
			link.From, link.To, link.Refuse = link.To, link.From, serverPort
		}
		links = append(links, link)
	}
	ends = append(ends, w.net.Break(links...))
	return func() {
		for _, end := range ends {
			end()
		}
	}
}

// impair adds a fault that is a setting of the machine. Of several of one kind, the latest counts.
func (d *daemon) impair(f plan.Fault) (end func()) {
	apply := func() {
		latest := map[plan.Kind]*plan.Fault{}
		for _, a := range d.impaired {
			latest[a.Kind] = a
		}
		amount := func(kind plan.Kind) time.Duration {
			if latest[kind] == nil {
				return 0
			}
			return latest[kind].Amount
		}
		d.Stall, d.Disk.Delay, d.Disk.Full = amount(plan.Stall), amount(plan.SlowDisk), latest[plan.FullDisk] != nil
		d.slowWrites, d.interrupted = amount(plan.SlowWrites), d.interrupted || d.Disk.Full
		d.Straggle, d.stalled = amount(plan.Straggle), d.stalled || d.Stall > 0
		d.SetClock(amount(plan.Clock))
	}
	d.impaired = append(d.impaired, &f)
	apply()
	return func() {
		d.impaired = slices.DeleteFunc(d.impaired, func(a *plan.Fault) bool { return a == &f })
		apply()
	}
}

// begin starts a fault that only servers can have.
func (s *serverDaemon) begin(f plan.Fault) (end func()) {
	w := s.w
	switch f.Kind {
	case plan.Stop:
		s.terminate()
		return s.hold()
	case plan.Rot:
		s.rot()
	case plan.RotOthers:
		return s.rotOthers()
	case plan.Unmount:
		return s.unmount()
	case plan.Transfer:
		w.trace.Logf("sim", "transfer: %v", w.sendTo(s, http.MethodPost, wire.PathTransfer, "{}"))
	case plan.Flap:
		return repeat(f.Amount, s.flap)
	case plan.Replace:
		return s.replace()
	case plan.Leave:
		return s.leave()
	case plan.Restore:
		w.takeBackup(f.Target)
	case plan.OldLevel:
		if first := w.servers[0]; first != s {
			first.upgrade()
		}
		return s.upgrade
	}
	return func() {}
}

// upgrade restarts a server of the old command level with this build's.
func (s *serverDaemon) upgrade() {
	if s.oldLevel {
		s.oldLevel = false
		s.terminate()
		s.hold()()
	}
}

// terminate is SIGTERM. It returns when the process has ended, or when a service manager would kill it.
func (s *serverDaemon) terminate() {
	running, process := s.running, s.process
	if running == nil {
		return
	}
	process.Go(func() { s.exit(process, running.Stop()) })
	for start := time.Now(); s.process == process && time.Since(start) < 30*time.Second; {
		time.Sleep(10 * time.Millisecond)
	}
}
