package detector

import (
	"context"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/cluster/internal/task"
)

// awaitNextPing returns when the next ping is due. It fails if the connection is broken or silent.
// ran is when the caller was last known to run.
func (d *Detector) awaitNextPing(ctx context.Context, p *monitor, ran time.Time, broken <-chan error) error {
	for {
		due, wake := d.schedule(p)
		timer := time.NewTimer(time.Until(wake))
		select {
		case <-timer.C:
		case <-p.reschedule:
		case <-p.pingNow:
			due = time.Time{}
		case err := <-broken:
			timer.Stop()
			return err
		case <-ctx.Done():
			timer.Stop()
			return ctx.Err()
		}
		timer.Stop()
		now := time.Now()
		d.onLate(p, min(now.Sub(wake), now.Sub(ran)))
		ran = now
		d.checkResponse(p, now)
		d.mu.Lock()
		quiet := min(p.quiet(now), now.Sub(p.connectedAt))
		d.mu.Unlock()
		if quiet >= d.timeout() {
			return fmt.Errorf("%w for %v", errSilent, quiet.Round(time.Millisecond))
		}
		if !now.Before(due) {
			return nil
		}
	}
}

// schedule returns when the next ping is due, and when to wake: then, or earlier to look for a response.
func (d *Detector) schedule(p *monitor) (due, wake time.Time) {
	leader, contact := d.cfg.Local.Leader()
	now := time.Now()
	d.mu.Lock()
	defer d.mu.Unlock()
	due = p.pingedAt.Add(task.UntilTick(p.pingedAt, d.intervalLocked(p, leader, now)))
	wake = due
	if p.ID == leader && p.askedAt.IsZero() && d.waiting.Load() > 0 && d.promptLocked(p, now) {
		silent := d.silentAt(p, contact)
		if !silent.After(now) {
			return now, now
		}
		if silent.Before(wake) {
			wake = silent
		}
	}
	if (p.ID == leader || d.idle) && !p.askedAt.IsZero() && d.promptLocked(p, now) {
		lateAt := d.lateAtLocked(p, contact, now)
		if !p.late && p.State == Up && !lateAt.After(now) {
			return due, now
		}
		for _, t := range []time.Time{lateAt, d.overdueAtLocked(p, contact, now)} {
			if t.After(now) && t.Before(wake) {
				wake = t
			}
		}
	}
	return due, wake
}

// silentAt is when to ping a leader for which requests wait, unless Raft hears from it first. A leader is never
// overdue without a ping, and its time to respond begins at most pingDelay before that.
func (d *Detector) silentAt(p *monitor, raftContact time.Time) time.Time {
	afterContact := raftContact.Add(d.cfg.PingInterval / 10)
	afterPing := p.pingedAt.Add(d.cfg.PingInterval / 5)
	if afterContact.After(afterPing) {
		return afterContact
	}
	return afterPing
}

// intervalLocked is the time between two pings. Nothing is as urgent as the silence of the leader,
// so the other servers are pinged less often while all is well, and everybody more often while it is not.
func (d *Detector) intervalLocked(p *monitor, leader raft.ServerID, now time.Time) time.Duration {
	leaders := d.monitorLocked(leader) // nil if this server leads
	switch {
	case leader == "" || d.leaderLost || leaders != nil && leaders.late || p.State != Up || p.quiet(now) >= d.timeout()/2:
		return d.cfg.PingInterval / 2
	case p == leaders && d.waiting.Load() > 0 && d.promptLocked(p, now):
		return d.cfg.PingInterval / 2
	case !d.idle:
		return d.regularInterval(p, leader)
	case p == leaders || leaders == nil:
		return d.cfg.IdleInterval
	}
	return 2 * d.cfg.IdleInterval
}

func (d *Detector) regularInterval(p *monitor, leader raft.ServerID) time.Duration {
	if p.ID == leader {
		return d.cfg.PingInterval
	}
	return 2 * d.cfg.PingInterval
}

// expectResponseLocked starts the peer's timeout, unless that runs already. It counts from the last
// response, but leaves out the long pause of an idle detector.
func (d *Detector) expectResponseLocked(p *monitor, leader raft.ServerID, now time.Time) {
	if p.QuietSince.IsZero() {
		p.QuietSince = now.Add(-min(now.Sub(p.HeardAt), d.regularInterval(p, leader)))
	}
}
