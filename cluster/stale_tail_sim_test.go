package cluster

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/shepherd-project/shepherd/cluster/internal/transport"
)

// TestSnapshotBelowAnUncommittedTail: a former leader gets a snapshot that ends before its log
// does, and then takes the entries that follow.
func TestSnapshotBelowAnUncommittedTail(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSimCluster(t, 11, 3, func(cfg *Config) { cfg.TrailingLogs = 1 })
		defer c.stop()
		c.converge()
		former := c.leader()
		other := c.followersOf(former)[0]
		n, _ := former.current()
		c.net.isolate(former.addr, c.addrs(), true)
		for range 500 {
			n.raft.Barrier(0)
		}
		for i := range 10 {
			mustWrite(t, c, other, fmt.Sprint("key-", i))
		}
		others := c.followersOf(former)
		for _, h := range others {
			peer, _ := h.current()
			if err := peer.raft.Snapshot().Error(); err != nil {
				t.Fatal(err)
			}
			if peer.raft.LastIndex() >= n.raft.LastIndex() {
				t.Fatalf("the tail ends at entry %d, and the others have %d", n.raft.LastIndex(), peer.raft.LastIndex())
			}
		}
		for _, h := range others { // a request that waits for the former leader would truncate its log
			c.crash(h)
			c.restart(h)
		}
		mustWrite(t, c, other, "after the snapshot")
		c.net.heal()
		c.converge()
		if got := transport.ControlOf(former.transport).Stats().Installs; got != 1 {
			t.Errorf("%d snapshots were installed", got)
		}
	})
}
