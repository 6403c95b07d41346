package raftlog

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// The library itself writes the lines, so that the test notices new words in a later version of it.
func TestADeadServerGetsOneLineAndReminders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		var members raft.Configuration
		transports := map[raft.ServerAddress]*raft.InmemTransport{}
		for _, name := range []raft.ServerAddress{"a", "b", "dead"} {
			_, transports[name] = raft.NewInmemTransport(name)
			members.Servers = append(members.Servers, raft.Server{ID: raft.ServerID(name), Address: name})
		}
		transports["a"].Connect("b", transports["b"])
		start := func(name raft.ServerAddress, logger hclog.Logger) *raft.Raft {
			config := raft.DefaultConfig()
			config.LocalID, config.Logger = raft.ServerID(name), logger
			config.HeartbeatTimeout, config.ElectionTimeout = 10*time.Second, 10*time.Second
			config.LeaderLeaseTimeout, config.CommitTimeout = 10*time.Second, 5*time.Second
			store := raft.NewInmemStore()
			r, err := raft.NewRaft(config, &raft.MockFSM{}, store, store, raft.NewDiscardSnapshotStore(), transports[name])
			if err != nil {
				t.Fatal(err)
			}
			return r
		}
		a, b := start("a", New(hclog.New(&hclog.LoggerOptions{Output: &log, Level: hclog.Error}))), start("b", hclog.NewNullLogger())
		if err := a.BootstrapCluster(members).Error(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2*reminderPeriod + reminderPeriod/2)
		state := a.State()
		for _, r := range []*raft.Raft{a, b} {
			if err := r.Shutdown().Error(); err != nil {
				t.Error(err)
			}
		}
		if state != raft.Leader || strings.Count(log.String(), "dead") < 3 || strings.Count(log.String(), "[ERROR]") != 3 {
			t.Errorf("want a leader, one line and two reminders; got a %v with:\n%s", state, &log)
		}
	})
}

func TestOtherLinesPass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		l := New(hclog.New(&hclog.LoggerOptions{Output: &log}))
		for range 2 {
			l.Error("failed to heartbeat to", "peer", "b")
			l.Error("failed to heartbeat to", "peer", "c")
			l.Error("failed to get log", "index", 1)
		}
		time.Sleep(recoveryTime)
		l.Error("failed to heartbeat to", "peer", "b")
		for text, want := range map[string]int{"peer=b": 2, "peer=c": 1, "index=1": 2} {
			if got := strings.Count(log.String(), text); got != want {
				t.Errorf("%d lines have %s, want %d:\n%s", got, text, want, &log)
			}
		}
	})
}

func TestEachCauseGetsOneLine(t *testing.T) {
	var log strings.Builder
	l := New(hclog.New(&hclog.LoggerOptions{Output: &log}))
	fail := func(peer string, err error) { l.Error("failed to make requestVote RPC", "target", peer, "error", err) }
	for port := range 100 {
		fail("b", fmt.Errorf("read tcp 10.0.0.1:%d: i/o timeout", 40_000+port))
		fail("b", errors.New("no route to host"))
		fail("c", errors.New(strings.Repeat("x", port)))
	}
	fail("b", errors.New("the CA was replaced"))
	for text, want := range map[string]int{"timeout": 1, "no route": 1, "replaced": 1, "target=c": maxCauses} {
		if got := strings.Count(log.String(), text); got != want {
			t.Errorf("%d lines have %s, want %d:\n%s", got, text, want, &log)
		}
	}
}

func TestElectionsWithoutQuorumGetOneLineAndReminders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		config := raft.DefaultConfig()
		config.LocalID, config.Logger = "a", New(hclog.New(&hclog.LoggerOptions{Output: &log}))
		store := raft.NewInmemStore()
		_, transport := raft.NewInmemTransport("a")
		r, err := raft.NewRaft(config, &raft.MockFSM{}, store, store, raft.NewDiscardSnapshotStore(), transport)
		if err != nil {
			t.Fatal(err)
		}
		members := raft.Configuration{Servers: []raft.Server{{ID: "a", Address: "a"}, {ID: "b", Address: "b"}, {ID: "c", Address: "c"}}}
		err = r.BootstrapCluster(members).Error()
		time.Sleep(2*reminderPeriod + reminderPeriod/2)
		if err := errors.Join(err, r.Shutdown().Error()); err != nil {
			t.Fatal(err)
		}
		config.Logger.Info("entering follower state")
		config.Logger.Info("entering candidate state") // of the next outage
		for text, want := range map[string]int{"Election timeout reached": 3, "entering candidate state": 2, "pre-vote campaign failed": 1} {
			if got := strings.Count(log.String(), text); got != want {
				t.Errorf("%d lines have %q, want %d", got, text, want)
			}
		}
	})
}
