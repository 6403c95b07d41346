package consensus

import (
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// countedConn counts the writes on a link.
type countedConn struct {
	net.Conn
	writes *atomic.Int64
}

func (c countedConn) Write(p []byte) (int, error) {
	c.writes.Add(1)
	return c.Conn.Write(p)
}

// idleServers counts the running servers whose detector is idle.
func (w *meteredCluster) idleServers() (count int) {
	for _, h := range w.hosts {
		if n, _ := h.current(); n != nil && n.detector.View().Idle {
			count++
		}
	}
	return count
}

// TestIdleClusterIsQuiet: it sends few messages, and serves all the time.
// A few writes do not wake it. It is quiet again after a fault.
func TestIdleClusterIsQuiet(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var writes atomic.Int64
		w := newMeteredCluster(t, 1, 3, func(cfg *Config) {
			dial := cfg.DialLink
			cfg.DialLink = func(ctx context.Context, address string) (net.Conn, error) {
				conn, err := dial(ctx, address)
				return countedConn{conn, &writes}, err
			}
		})
		defer w.stop()
		for range 2 {
			time.Sleep(2 * time.Second)
			before, term := writes.Load(), w.term()
			for second := range 10 {
				time.Sleep(time.Second)
				w.mustWrite(w.hosts[second%3 : second%3+1])
				for _, h := range w.hosts {
					if n, _ := h.current(); n.CanServe() != nil || !n.detector.View().Idle || w.term() != term {
						t.Fatalf("%s in term %d, was %d: idle %v, %v", h.name, w.term(), term, n.detector.View().Idle, n.CanServe())
					}
				}
			}
			if rate := (writes.Load() - before) / 10; rate > 50 { // a detector that is not idle sends 80 pings alone
				t.Errorf("%d messages a second on the links", rate)
			}
			_, followers := w.split()
			w.net.isolate(followers[0].addr, w.addrs(), true)
			time.Sleep(600 * time.Millisecond)
			if w.idleServers() != 0 {
				t.Errorf("%d servers are idle during a partition", w.idleServers())
			}
			time.Sleep(2 * time.Second)
			if n, _ := followers[0].current(); n.CanServe() == nil {
				t.Error("the partitioned server is still ready")
			}
			w.converge()
		}
	})
}

// TestHungLeaderOfAnIdleClusterIsReplacedQuickly: one request at one follower is enough, at any time between two pings.
func TestHungLeaderOfAnIdleClusterIsReplacedQuickly(t *testing.T) {
	for _, size := range []int{3, 5} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newMeteredCluster(t, 1, size, nil)
				defer w.stop()
				for round := range 6 {
					time.Sleep(2*time.Second + time.Duration(round)*41*time.Millisecond)
					old, others := w.split()
					if w.idleServers() != size {
						t.Fatalf("round %d: %d servers are idle", round, w.idleServers())
					}
					w.net.isolate(old.addr, w.addrs(), true)
					begun, at := time.Now(), others[round%len(others)]
					if round%2 == 0 {
						w.mustWrite([]*simHost{at})
					} else if _, err := w.read(t.Context(), at, "/r"); err != nil {
						t.Fatal(err)
					}
					if took := time.Since(begun); took > 150*time.Millisecond {
						t.Errorf("round %d: the request took %v", round, took)
					}
					time.Sleep(time.Second)
					w.converge()
				}
			})
		})
	}
}

// TestWaitForASilentLeaderBeginsAtTheRequest: the other follower has no request, so its wait begins with the first ping.
// That is later only if it has just pinged the leader, which one round in ten may hit.
func TestWaitForASilentLeaderBeginsAtTheRequest(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newMeteredCluster(t, 1, 3, nil)
		defer w.stop()
		const rounds = 10
		slowRounds := 0
		for round := range rounds {
			time.Sleep(2*time.Second + time.Duration(round)*41*time.Millisecond)
			old, others := w.split()
			leader := w.waitLeader()
			id, limit := raft.ServerID(leader.cfg.ID), leader.overdue()
			w.net.isolate(old.addr, w.addrs(), true)
			var write sync.WaitGroup
			write.Go(func() { w.mustWrite(others[:1]) })
			waitsAfter := func(follower *simHost, d time.Duration) bool {
				time.Sleep(d)
				synctest.Wait()
				n, _ := follower.current()
				return n.detector.View().Responds(id)
			}
			if waitsAfter(others[0], limit) {
				t.Errorf("round %d: the follower still waits for the leader %v after its request", round, limit)
			}
			if waitsAfter(others[1], 15*time.Millisecond) {
				slowRounds++
			}
			write.Wait()
			time.Sleep(time.Second)
			w.converge()
		}
		if slowRounds > rounds/2 {
			t.Errorf("the other follower has waited over 15 ms longer in %d of %d rounds", slowRounds, rounds)
		}
	})
}

// TestHungLeaderIsReplacedWithoutARequest: the controllers must run again, although no client waits.
func TestHungLeaderIsReplacedWithoutARequest(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newMeteredCluster(t, 1, 3, nil)
		defer w.stop()
		defer w.net.heal()
		time.Sleep(2 * time.Second)
		old, _ := w.split()
		w.net.isolate(old.addr, w.addrs(), true)
		time.Sleep(400 * time.Millisecond)
		if w.leader() == old {
			t.Error("it still leads")
		}
	})
}

// stallLeader pauses the leader while a write at a follower waits for it.
func (w *starvedCluster) stallLeader(d time.Duration) {
	leader, followers := w.split()
	var write sync.WaitGroup
	resume := w.pause(leader)
	write.Go(func() { w.mustWrite(followers) })
	time.Sleep(d)
	resume()
	write.Wait()
}

// TestShortStallsAreLearned: whoever leads stalls now and then, for less than the detector's timeout.
// Only the first stall may cost an election.
//
//gate:slow
func TestShortStallsAreLearned(t *testing.T) {
	for _, stall := range []time.Duration{60 * time.Millisecond, 120 * time.Millisecond, 220 * time.Millisecond} {
		t.Run(stall.String(), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newStarvedCluster(t, 1)
				defer w.stop()
				allowed := w.term() + 1
				if stall < w.waitLeader().overdue() {
					allowed--
				}
				for range 5 {
					time.Sleep(40 * time.Second)
					w.stallLeader(stall)
				}
				if w.term() > allowed {
					t.Errorf("term %d, want at most %d", w.term(), allowed)
				}
			})
		})
	}
}

// TestShortDelaysWarnOfALongerPause: on a busy machine, a leader's first long pause costs no election.
func TestShortDelaysWarnOfALongerPause(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newStarvedCluster(t, 1)
		defer w.stop()
		time.Sleep(40 * time.Second)
		term := w.term()
		for range 20 { // some of these delay a ping
			w.stallLeader(25 * time.Millisecond)
			time.Sleep(10 * time.Millisecond)
		}
		w.stallLeader(170 * time.Millisecond)
		if w.term() != term {
			t.Errorf("term %d, was %d", w.term(), term)
		}
	})
}

// TestSingleShortDelaysDoNotSlowAFailover: a healthy leader under load has those all the time.
func TestSingleShortDelaysDoNotSlowAFailover(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newStarvedCluster(t, 1)
		defer w.stop()
		defer w.net.heal()
		for range 3 {
			time.Sleep(5 * time.Second)
			w.stallLeader(35 * time.Millisecond)
		}
		time.Sleep(time.Second)
		old, others := w.split()
		w.net.isolate(old.addr, w.addrs(), true)
		begun := time.Now()
		w.mustWrite(others)
		if took := time.Since(begun); took > 150*time.Millisecond {
			t.Errorf("the write took %v", took)
		}
	})
}

// TestTimeoutHoldsInFullWherePausesAreExpected: the leader's first pause is almost as long as the configured timeout.
func TestTimeoutHoldsInFullWherePausesAreExpected(t *testing.T) {
	for _, c := range []struct {
		name  string
		tune  func(*Config)
		pause time.Duration
	}{
		{"a raised timeout", func(cfg *Config) { cfg.Timing.Scale = 3 }, 700 * time.Millisecond},
		{"a CPU quota", func(cfg *Config) { cfg.HasCPUQuota = func() bool { return true } }, 230 * time.Millisecond},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newMeteredCluster(t, 1, 3, c.tune)
				defer w.stop()
				time.Sleep(10 * time.Second)
				leader, followers := w.split()
				term := w.term()
				w.net.isolate(leader.addr, w.addrs(), true)
				time.AfterFunc(c.pause, w.net.heal)
				w.mustWrite(followers)
				if w.term() != term {
					t.Errorf("term %d, was %d", w.term(), term)
				}
			})
		})
	}
}

// TestIdleClusterKeepsItsLeaderWithAnyTiming: the settings may also differ among the servers, as during a rolling change.
func TestIdleClusterKeepsItsLeaderWithAnyTiming(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		name string
		tune func(t *Timing, first bool)
	}{
		{"a long heartbeat timeout", func(t *Timing, _ bool) { t.Heartbeat, t.Election = 3*time.Second, 3*time.Second }},
		{"a short lease", func(t *Timing, _ bool) { t.LeaderLease = 200 * ms }},
		{"a short heartbeat timeout", func(t *Timing, _ bool) { t.Heartbeat = 250 * ms }},
		{"followers with a short heartbeat timeout", func(t *Timing, first bool) {
			if !first {
				t.Heartbeat = 180 * ms
			}
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newMeteredCluster(t, 1, 3, func(cfg *Config) { c.tune(&cfg.Timing, cfg.Name == "s1") })
				defer w.stop()
				time.Sleep(20 * time.Second)
				if w.term() != 2 || w.leader().name != "s1" {
					t.Errorf("%s leads in term %d", w.leader().name, w.term())
				}
			})
		})
	}
}
