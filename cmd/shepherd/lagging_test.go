package main

import (
	"fmt"
	"net/http"
	"testing"
	"time"
)

// TestLaggingFollowerTakesOneSnapshot keeps a server away until the others have
// dropped what comes after its log, and starts it under the load that has gone on
// all the time: it is sent one snapshot, catches up, and nobody else is elected.
//
//gate:proves catch-up
func TestLaggingFollowerTakesOneSnapshot(t *testing.T) {
	const trailing = 128 // more than between two snapshots, as by default
	often := []string{"--snapshot-threshold", "64", "--trailing-logs", fmt.Sprint(trailing), "--snapshot-interval", "100ms"}
	servers := threeServers(t, often...)
	a, b, lagging := servers[0], servers[1], servers[2]
	for i := range 8 { // while they are sent, more is written
		if res, body, err := a.postLarge(fmt.Sprint("large-", i)); err != nil || res.StatusCode != http.StatusCreated {
			t.Fatalf("a large write: %v %.1000s %v", res, body, err)
		}
	}
	before := a.awaitVoters(3)
	load := startCreators(t, 5*time.Millisecond, servers...)
	lagging.kill()
	end := a.metric("shepherd_last_index") // it has no later one
	for _, s := range []*testServer{a, b} {
		s.awaitSnapshot(end + trailing)
	}
	lagging.run(t, often...)
	lagging.awaitReady()
	load.settle()
	if got := lagging.metric("shepherd_raft_snapshot_installs_total"); got != 1 {
		t.Errorf("%v snapshots were sent to the server that lagged, want one", got)
	}
	if got := lagging.metric("shepherd_raft_snapshot_late_total"); got != 0 {
		t.Errorf("%v snapshots were sent in vain", got)
	}
	if after := a.awaitVoters(3); before.Leader != "a" || after.Leader != before.Leader || after.Term != before.Term {
		t.Errorf("%q led in term %d, then %q in term %d", before.Leader, before.Term, after.Leader, after.Term)
	}
	t.Logf("%d writes acknowledged; the log went from entry %v to %v", load.acked, end, a.metric("shepherd_last_index"))
}

// awaitSnapshot waits until the server has no entry up to that one in its log: it
// deletes what is before a snapshot and its trailing entries before it takes the
// next one.
func (s *testServer) awaitSnapshot(beyond float64) {
	s.t.Helper()
	var first float64
	eventually(s.t, 30*time.Second, s.name+" has not dropped its log", func() error {
		last := s.metric("shepherd_raft_snapshot_last_index")
		if first == 0 && last > beyond {
			first = last
		}
		if first == 0 || last == first {
			return fmt.Errorf("its last snapshot ends at entry %v", last)
		}
		return nil
	})
}
