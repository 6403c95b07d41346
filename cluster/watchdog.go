package cluster

import (
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"
)

// The disk watchdog. A leader whose disk hangs still sends heartbeats but commits nothing,
// for ever: Raft writes to its own log before it sends entries, and its main loop waits for
// that. It cannot even be told to step down. So the server ends itself. That only helps if
// the others can go on, so they have to prove it first:
//
//   - A server says that its disk hangs when a call has not returned for half of
//     Timing.DiskStall.
//   - Each server that hears this makes a trial write to its own log. When that has
//     succeeded it says so, and where its log ends.
//   - A leader whose call has not returned for all of Timing.DiskStall gives up if enough
//     others for a majority have said so, and have all that it has committed.
//
// So no server ends because there is no majority, or because all disks are slow. The
// connections are closed before the process is told to end: a process that waits for its
// disk keeps its connections open until the disk answers.

// ErrDiskHangs is the reason when a leader gives up.
var ErrDiskHangs = errors.New("the disk is stalled")

// keyTrial is written to see whether the disk works.
var keyTrial = []byte("ShepherdDiskTrial")

// watchDisk looks at the calls to the log until the node stops.
func (d *detector) watchDisk() {
	n := d.node
	tick := time.NewTicker(n.timing.DiskStall / 16)
	defer tick.Stop()
	var noticed uint64 // the call that was last reported as hanging
	var last string    // what was last decided about it
	for {
		select {
		case <-tick.C:
		case <-n.ctx.Done():
			return
		}
		call, id, ok := n.files.Calls.Oldest()
		age := time.Since(call.Begun)
		hangs := ok && age >= n.timing.DiskStall/2
		d.setHangs(hangs)
		if !hangs {
			if noticed != 0 {
				n.logger.Info("the disk has recovered")
			}
			noticed, last = 0, ""
			continue
		}
		if noticed != id {
			noticed = id
			n.metrics.diskStalls.Inc()
			n.logger.Warn("the disk is stalled", "call", call.What, "for", age.Round(time.Millisecond))
		}
		if age < n.timing.DiskStall || n.raft.State() != raft.Leader {
			continue
		}
		stay := d.whyStay()
		if stay == "" {
			d.giveUp(fmt.Errorf("%w: a write to the Raft log in %s has been blocked for %v, and the other servers can continue without this one; check the disk, then start the server again",
				ErrDiskHangs, n.cfg.DataDir, age.Round(time.Millisecond)))
			return
		}
		if stay != last {
			last = stay
			n.metrics.diskDecisions.WithLabelValues("stay").Inc()
			n.logger.Warn("the disk is stalled, but this server remains the leader", "reason", stay)
		}
	}
}

// whyStay says why this leader must not give up; "" if it should.
func (d *detector) whyStay() string {
	n := d.node
	if n.cfg.GiveUp == nil {
		return "no disk stall handler is configured"
	}
	all := voters(n.servers())
	committed := n.raft.CommitIndex()
	term := n.raft.CurrentTerm()
	well, need := 0, majority(len(all))
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, s := range n.others(all) {
		p := d.peers[s.ID]
		if p == nil || p.state != peerUp || p.report == nil || time.Since(p.reported) >= n.timing.Silence {
			continue
		}
		r := p.report
		// Entries of this term come from this leader, so the same index means the same
		// log. A log that ends in an earlier term has none of them.
		if r.DiskWorks && r.Term == term && r.LastTerm == term && r.LastIndex >= committed {
			well++
		}
	}
	if well < need {
		return fmt.Sprintf("%d other voters of %d have working disks and its log, %d needed", well, len(all), need)
	}
	return ""
}

// giveUp makes this server look dead to the others, and then ends the process.
func (d *detector) giveUp(err error) {
	n := d.node
	n.metrics.diskDecisions.WithLabelValues("give up").Inc()
	n.logger.Error("exiting to give up leadership", "reason", err)
	d.mu.Lock()
	d.mute = true
	d.tellAllLocked() // wakes the goroutines that send pings, so that they end
	d.mu.Unlock()
	n.fail(err)
	// Not the transport's Close, which waits for goroutines that may hang.
	if t, ok := n.cfg.Transport.(*Transport); ok {
		t.layer.open.closeAll()
	}
	n.links.open.closeAll()
	n.cfg.GiveUp(err)
}

func (d *detector) muted() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.mute
}

func (d *detector) setHangs(hangs bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.diskHangs != hangs {
		d.diskHangs = hangs
		d.tellAllLocked()
	}
}

// peerDiskHangs reports whether the peer says that its disk hangs.
func (d *detector) peerDiskHangs(id raft.ServerID) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	p := d.peers[id]
	return p != nil && p.report != nil && p.report.DiskHangs
}

// diskFailures is what the peers that answer say about their disks.
func (d *detector) diskFailures() map[raft.ServerID]string {
	reasons := make(map[raft.ServerID]string)
	d.mu.Lock()
	defer d.mu.Unlock()
	for id, p := range d.peers {
		if p.report != nil && p.report.DiskFails != "" && time.Since(p.reported) < d.node.timing.Silence {
			reasons[id] = p.report.DiskFails
		}
	}
	return reasons
}

// tryDisk makes a trial write to this server's log, unless one is under way or has just
// ended.
func (d *detector) tryDisk() {
	n := d.node
	d.mu.Lock()
	due := !d.trying && time.Since(d.tried) >= n.timing.DiskStall/8
	d.trying = d.trying || due
	d.mu.Unlock()
	if !due {
		return
	}
	if !n.tasks.run(func() {
		begun := time.Now()
		err := n.files.Stable.SetUint64(keyTrial, uint64(begun.UnixNano()))
		d.mu.Lock()
		defer d.mu.Unlock()
		d.trying, d.tried = false, time.Now()
		switch {
		case err != nil:
			n.logger.Error("a peer's disk is stalled, and the local disk is not writable", "error", err)
		case time.Since(begun) < n.timing.DiskStall/4:
			d.worked = d.tried
			d.tellAllLocked()
		}
	}) {
		d.mu.Lock()
		d.trying = false
		d.mu.Unlock()
	}
}
