package detector

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// span is a delay, with its start and its end in milliseconds.
type span struct{ from, to time.Duration }

// TestLimitsAfterDelays: only separate delays recur. A single one keeps the detector idle during the next delay,
// but does not postpone the other followers' pings while a request waits.
func TestLimitsAfterDelays(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	for _, c := range []struct {
		name                      string
		delays                    []span
		lateIfIdle, late, overdue time.Duration
	}{
		{"no delay", nil, 10 * ms, 10 * ms, 75 * ms},
		{"one pause that delays three pings", []span{{0, 40}, {10, 40}, {20, 40}}, 60 * ms, 10 * ms, 100 * ms},
		{"two such pauses", []span{{0, 40}, {10, 40}, {20, 40}, {50, 90}, {60, 90}, {70, 90}}, 60 * ms, 10 * ms, 100 * ms},
		{"three pauses in a row", []span{{0, 20}, {20, 40}, {40, 60}}, 30 * ms, 30 * ms, 240 * ms},
		{"three pauses whose shorter delay is noticed first", []span{{5, 20}, {0, 20}, {35, 50}, {30, 50}, {65, 80}, {60, 80}}, 30 * ms, 30 * ms, 240 * ms},
		{"round trips that always overlap", []span{{0, 20}, {10, 30}, {20, 40}, {30, 50}, {40, 60}}, 30 * ms, 30 * ms, 240 * ms},
	} {
		t.Run(c.name, func(t *testing.T) {
			d := withPeers("a")
			d.cfg.PingInterval = 50 * ms
			d.cfg.Overdue = func() time.Duration { return 75 * ms }
			p := d.peers[0]
			start := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
			p.askedAt = start
			for _, wait := range c.delays {
				p.askedAt = start.Add(wait.to * ms)
				d.recordDelayLocked(p, (wait.to-wait.from)*ms, p.askedAt)
			}
			if late := d.lateAtLocked(p, time.Time{}, p.askedAt).Sub(p.askedAt); late != c.lateIfIdle {
				t.Errorf("without a request, the next ping is late after %v, want %v", late, c.lateIfIdle)
			}
			d.waiting.Add(1)
			late := d.lateAtLocked(p, time.Time{}, p.askedAt).Sub(p.askedAt)
			overdue := d.overdueAtLocked(p, time.Time{}, p.askedAt).Sub(p.askedAt)
			if late != c.late || overdue != c.overdue {
				t.Errorf("the next ping is late after %v and overdue after %v, want %v and %v", late, overdue, c.late, c.overdue)
			}
		})
	}
}

func TestAnsweredRequestShortensNoWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := withPeers("a")
		d.cfg.PingInterval = 50 * time.Millisecond
		d.cfg.Local.Leader = func() (raft.ServerID, time.Time) { return "a", time.Time{} }
		p := d.peers[0]
		sent := time.Now()
		done := d.AwaitLeader()
		time.Sleep(d.pingDelay())
		synctest.Wait()
		p.askedAt = time.Now()
		if since := d.waitingSince(p, time.Time{}); !since.Equal(sent) {
			t.Errorf("while the request waits, the wait begins %v after it", since.Sub(sent))
		}
		done()
		if since := d.waitingSince(p, time.Time{}); !since.Equal(p.askedAt) {
			t.Errorf("after the response, the wait begins %v before the ping", p.askedAt.Sub(since))
		}
	})
}

func TestWaitBeginsAtTheUnansweredRequest(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	for _, c := range []struct {
		name                  string
		heard, ping, deadline time.Duration // from the request
	}{
		{"a silent leader", -ms, 10 * ms, 75 * ms},
		{"a regular ping follows the request", -ms, 4 * ms, 75 * ms},
		{"a ping is unanswered already", -30 * ms, -20 * ms, 55 * ms},
		{"the leader is heard while it works on the request", ms, 25 * ms, 100 * ms},
		{"this process is late with its ping", -ms, 60 * ms, 125 * ms},
	} {
		t.Run(c.name, func(t *testing.T) {
			d := withPeers("a")
			d.cfg.PingInterval = 50 * ms
			d.cfg.Overdue = func() time.Duration { return 75 * ms }
			p := d.peers[0]
			p.requestedAt = time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
			p.askedAt = p.requestedAt.Add(c.ping)
			if got := d.overdueAtLocked(p, p.requestedAt.Add(c.heard), p.askedAt).Sub(p.requestedAt); got != c.deadline {
				t.Errorf("the leader is overdue %v after the request, want %v", got, c.deadline)
			}
		})
	}
}
