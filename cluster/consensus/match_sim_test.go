package consensus

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"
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
		if got := former.transport.Stats().Installs; got != 1 {
			t.Errorf("%d snapshots were installed", got)
		}
	})
}

// TestRepeatedSnapshotDeletesNothing: a follower gets the snapshot that it has installed once more,
// and then the request that followed it, as when the responses were lost.
func TestRepeatedSnapshotDeletesNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSimCluster(t, 12, 3, func(cfg *Config) { cfg.TrailingLogs = 1 })
		defer c.stop()
		c.converge()
		leader := c.leader()
		follower := c.followersOf(leader)[0]
		c.crash(follower)
		for i := range 10 {
			mustWrite(t, c, leader, fmt.Sprint("key-", i))
		}
		ln, _ := leader.current()
		taken := ln.raft.Snapshot()
		if err := taken.Error(); err != nil {
			t.Fatal(err)
		}
		meta, state, err := taken.Open()
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = state.Close() }() // it is in memory
		mustWrite(t, c, leader, "after the snapshot")
		c.restart(follower)
		c.converge()

		n, _ := follower.current()
		id, addr, term, last := raft.ServerID(follower.id), raft.ServerAddress(follower.addr), n.raft.CurrentTerm(), n.raft.LastIndex()
		header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(leader.id), Addr: []byte(leader.addr)}
		var installed raft.InstallSnapshotResponse
		err = leader.transport.InstallSnapshot(id, addr, &raft.InstallSnapshotRequest{
			RPCHeader: header, Term: term, LastLogIndex: meta.Index, LastLogTerm: meta.Term, SnapshotVersion: meta.Version,
			Configuration: raft.EncodeConfiguration(meta.Configuration), Size: meta.Size,
		}, &installed, state)
		if installs := follower.transport.Stats().Installs; err != nil || !installed.Success || installs != 1 {
			t.Errorf("the second snapshot: %+v, %v; %d were installed", installed, err, installs)
		}
		var appended raft.AppendEntriesResponse
		err = leader.transport.AppendEntries(id, addr, &raft.AppendEntriesRequest{
			RPCHeader: header, Term: term, PrevLogEntry: meta.Index, PrevLogTerm: meta.Term,
		}, &appended)
		if err != nil || !appended.Success {
			t.Errorf("the request after the snapshot: %+v, %v", appended, err)
		}
		if got, err := follower.log.LastIndex(); got < last || err != nil {
			t.Errorf("the log ends with entry %d, and did with %d: %v", got, last, err)
		}
	})
}
