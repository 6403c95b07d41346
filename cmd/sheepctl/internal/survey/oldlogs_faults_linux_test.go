package survey

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/cluster/server"
	"github.com/shepherd-project/shepherd/fsm"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// TestOldLogsWithOtherFaults has the server with the newest log half alive, or the members changed since the copy.
func TestOldLogsWithOtherFaults(t *testing.T) {
	testenv.Long(t)
	run := prepareSites(t, 3)
	run("a deposed leader resumes", deposedLeaderResumes)
	run("the newest server cannot lead", newestCannotLead)
	run("the newest server was replaced since the copies", newestWasReplaced)
	for age := 1; age <= ages; age++ { // the last copy makes the others use the newest server's term again
		run(fmt.Sprint("the newest server is partitioned from copy ", age), func(s *site) { newestIsPartitioned(s, age) })
	}
}

func (s *site) isolate(h *host) {
	s.net.Isolate(h.address, []string{s.hosts[0].address, s.hosts[1].address}, true)
}

// rollBackTwo starts the first two machines from their snapshots.
func (s *site) rollBackTwo(age int) {
	s.kill(s.hosts[:2]...)
	for _, h := range s.hosts[:2] {
		s.copyMachine(s.copyOf(h, age), h.dir)
		s.start(h, nil)
	}
}

func (s *site) wantEverywhere(write string) {
	s.Helper()
	s.awaitService()
	s.write("final")
	for _, h := range s.hosts {
		if !s.has(h, write) {
			s.Errorf("%s lacks the write %q", h.name, write)
		}
	}
}

// deposedLeaderResumes gives a leader a long lease, as the pause of its VM does. The old server has forgotten its successor.
func deposedLeaderResumes(s *site) {
	old, current, deposed := s.hosts[0], s.hosts[1], s.hosts[2]
	s.kill(deposed)
	deposed.tune = func(cfg *server.Config) {
		cfg.Cluster.FailureDetector = false
		timing := &cfg.Cluster.Timing
		timing.Heartbeat, timing.Election, timing.LeaderLease = 40*time.Second, 40*time.Second, 40*time.Second
	}
	s.start(deposed, nil)
	s.awaitService()
	s.must(s.leader().server.Load().Node().Transfer(s.Context(), deposed.name))
	s.write("first")
	s.isolate(deposed)
	within(10*time.Second, func() bool { return s.leader() != deposed })
	s.write("acknowledged")
	s.kill(old, current)
	s.copyFiles(filepath.Join(s.copyOf(old, ages), "data"), old.dataDir())
	s.net.Heal()
	s.start(old, nil)
	time.Sleep(time.Second)

	node := deposed.server.Load().Node()
	term, leads := node.Leadership()
	ctx, cancel := context.WithTimeout(s.Context(), 2*time.Second)
	defer cancel()
	readErr := node.ReadIndex(ctx)
	create := fsm.Op{Verb: fsm.Create, Key: keyOf("stale"), UID: "stale", Data: []byte("{}")}
	_, writeErr := node.Propose(s.Context(), fsm.Command{Term: term, Ops: []fsm.Op{create}})
	if !leads || readErr == nil || writeErr == nil {
		s.Errorf("it leads: %v, its read: %v, its write: %v; want a leader for which both fail", leads, readErr, writeErr)
	}
	s.start(current, nil)
	s.wantEverywhere("acknowledged")
}

func newestCannotLead(s *site) {
	newest := s.hosts[2]
	s.write("acknowledged")
	s.kill(s.hosts[:2]...)
	newest.server.Load().Node().StopServing(errors.New("a fault"))
	time.Sleep(2 * time.Second)
	s.rollBackTwo(1)
	if within(10*time.Second, func() bool { return s.leader() != nil }) {
		s.Fatalf("%s leads without the acknowledged write", s.leader().name)
	}
	s.kill(newest)
	s.start(newest, nil)
	s.wantEverywhere("acknowledged")
}

func newestWasReplaced(s *site) {
	newest := s.hosts[2]
	s.kill(newest)
	s.must(os.RemoveAll(newest.dir))
	s.start(newest, s.hosts[0])
	s.awaitService()
	s.write("acknowledged")
	s.rollBackTwo(1)
	s.wantEverywhere("acknowledged")
}

// newestIsPartitioned lets the others commit more entries than the newest server has. That server must then give way.
func newestIsPartitioned(s *site, age int) {
	newest := s.hosts[2]
	s.write("overruled")
	s.isolate(newest)
	time.Sleep(2 * time.Second)
	s.rollBackTwo(age)
	for i := range 10 {
		s.write(fmt.Sprint("other-", i))
	}
	s.net.Heal()
	s.wantEverywhere("other-0")
	if _, err := os.Stat(filepath.Join(newest.dataDir(), "superseded")); err != nil {
		s.Errorf("the overruled log was not archived: %v", err)
	}
}
