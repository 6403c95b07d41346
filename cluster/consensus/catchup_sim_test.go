package consensus

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

const mbit = 1_000_000

func mustWriteLarge(t *testing.T, c *simCluster, via *simHost, count, size int) {
	t.Helper()
	value := strings.Repeat("x", size)
	for i := range count {
		if code, body, err := c.write(t.Context(), via, "PUT", fmt.Sprint("large-", i), value); err != nil || code != 200 {
			t.Fatalf("write %d: %d %.100s %v", i, code, body, err)
		}
	}
}

// lostPeers counts how often any server has ceased to hear another one.
func (c *simCluster) lostPeers() (count uint64) {
	for _, h := range c.hosts {
		n, _ := h.current()
		for _, peer := range c.hosts {
			count += n.detector.View().Peer(raft.ServerID(peer.id)).Failures
		}
	}
	return count
}

// TestCatchUpOnSlowLink: within twice the time that the link needs, and no server loses another.
//
//gate:norace TestLaggardCatchesUpInOneTransfer is shorter, and has the same mechanism
//gate:slow
func TestCatchUpOnSlowLink(t *testing.T) {
	t.Parallel()
	for name, k := range map[string]struct {
		count, size, rate            int
		delay                        time.Duration
		snapshot, proxy, live, relay bool
	}{
		"9 MB at 20 Mbit":     {count: 10, size: 900_000, rate: 20 * mbit},
		"32 MB at 100 Mbit":   {count: 64, size: 500_000, rate: 100 * mbit},
		"1 Mbit":              {count: 2, size: 900_000, rate: mbit},
		"long distance":       {count: 10, size: 900_000, rate: 20 * mbit, delay: 30 * time.Millisecond},
		"pipelined":           {count: 10, size: 900_000, rate: 5 * mbit, live: true},
		"proxy":               {count: 3, size: 900_000, rate: mbit, proxy: true},
		"relayed":             {count: 5, size: 900_000, rate: 5 * mbit, relay: true},
		"snapshot":            {count: 10, size: 900_000, rate: 20 * mbit, snapshot: true},
		"snapshot at 1 Mbit":  {count: 2, size: 450_000, rate: mbit, snapshot: true},
		"snapshot by a proxy": {count: 2, size: 450_000, rate: mbit / 2, snapshot: true, proxy: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newSimCluster(t, 7, 3, func(cfg *Config) {
					if k.snapshot {
						cfg.TrailingLogs = 1
					}
				})
				defer c.stop()
				c.converge()
				leader := c.leader()
				ln, store := leader.current()
				behind, term := c.followersOf(leader)[0], ln.raft.CurrentTerm()
				switch {
				case k.proxy:
					c.net.ThrottleEach(leader.addr, behind.addr, k.rate)
				case k.relay:
					via, routes := c.followersOf(leader)[1], ln.routing()
					routes.Relay = func(to raft.ServerID) string { return map[string]string{behind.id: via.id}[string(to)] }
					ln.transport.SetRouting(routes)
					c.net.Refuse("raft", leader.addr, behind.addr)
					c.net.Throttle(via.addr, behind.addr, k.rate)
				default:
					c.net.Throttle(leader.addr, behind.addr, k.rate)
				}
				c.net.slow(leader.addr, behind.addr, k.delay)
				c.net.slow(behind.addr, leader.addr, k.delay)
				if !k.live {
					c.crash(behind)
				}
				begun := time.Now()
				mustWriteLarge(t, c, leader, k.count, k.size)
				bytes := uint64(k.count * k.size)
				if k.snapshot {
					if err := ln.raft.Snapshot().Error(); err != nil {
						t.Fatal(err)
					}
					_, bytes = ln.files.Snapshots.Latest()
				}
				if !k.live {
					time.Sleep(time.Second)
					c.restart(behind)
					begun = time.Now()
					poll(t, "the follower responds", func() error {
						for _, h := range c.hosts {
							if n, _ := h.current(); h != behind && len(n.Unheard()) > 0 {
								return errors.New("not to " + h.name)
							}
						}
						return nil
					})
				}
				lost, want := c.lostPeers(), store.Applied()
				n, copied := behind.current()
				var longest time.Duration
				poll(t, "catch up", func() error {
					if contact := n.raft.LastContact(); !contact.IsZero() {
						longest = max(longest, time.Since(contact))
					}
					if copied.Applied() < want {
						return fmt.Errorf("it is at entry %d of %d", copied.Applied(), want)
					}
					return nil
				})
				took, needed := time.Since(begun), time.Duration(bytes)*8*time.Second/time.Duration(k.rate)
				t.Logf("%d bytes took %v; the link needs %v; the longest pause between heartbeats was %v", bytes, took, needed, longest)
				if took > 2*needed || longest >= n.timing.Heartbeat {
					t.Error("that is too long")
				}
				if lost = c.lostPeers() - lost; lost > 0 || ln.raft.CurrentTerm() != term {
					t.Errorf("peers were lost %d times, and the term went from %d to %d", lost, term, ln.raft.CurrentTerm())
				}
				if got := behind.transport.Stats().Installs; (got == 1) != k.snapshot || got > 1 {
					t.Errorf("%d snapshots were sent", got)
				}
				c.converge()
			})
		})
	}
}

// TestStalledSnapshotYieldsToElection: the follower that reads a snapshot has the missing vote.
func TestStalledSnapshotYieldsToElection(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSimCluster(t, 8, 3, func(cfg *Config) { cfg.TrailingLogs = 1 })
		defer c.stop()
		c.converge()
		leader := c.leader()
		ln, _ := leader.current()
		behind, third := c.followersOf(leader)[0], c.followersOf(leader)[1]
		c.crash(behind)
		mustWriteLarge(t, c, leader, 4, 500_000)
		if err := ln.raft.Snapshot().Error(); err != nil {
			t.Fatal(err)
		}
		c.net.Throttle(leader.addr, behind.addr, mbit)
		c.restart(behind)
		time.Sleep(3 * time.Second)
		if behind.transport.Stats().Installs != 1 {
			t.Fatal("no snapshot is in flight")
		}
		c.net.isolate(leader.addr, c.addrs(), true)
		begun := time.Now()
		mustWrite(t, c, third, "afterwards")
		if took := time.Since(begun); took > 4*time.Second {
			t.Errorf("the next write took %v", took)
		}
		c.converge()
	})
}

// TestLargeForwardOnSlowLink: the link's health check sees the progress.
func TestLargeForwardOnSlowLink(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSimCluster(t, 9, 3, nil)
		defer c.stop()
		c.converge()
		leader := c.leader()
		follower := c.followersOf(leader)[0]
		c.net.ThrottleEach(follower.addr, leader.addr, mbit)
		mustWriteLarge(t, c, follower, 1, 900_000)
	})
}

// TestRaftHoldsNoLargeEntry: once it is applied, Raft reads a placeholder.
func TestRaftHoldsNoLargeEntry(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSimCluster(t, 10, 1, nil)
		defer c.stop()
		n := c.waitLeader()
		mustWriteLarge(t, c, c.hosts[0], 1, 1<<20)
		synctest.Wait()
		var stored, read raft.Log
		last := n.raft.LastIndex()
		if err := errors.Join(n.disk.GetLog(last, &stored), n.transport.Log().GetLog(last, &read)); err != nil || len(stored.Data) < 1<<20 || len(read.Data) > 0 {
			t.Errorf("Raft reads %d bytes of an entry of %d: %v", len(read.Data), len(stored.Data), err)
		}
	})
}
