package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/storage"
)

// copyAndRestart returns a function that kills the server, and puts the copy in its directory's place.
func (s *testServer) copyAndRestart(t *testing.T) (rollBack func()) {
	t.Helper()
	s.kill()
	check(t, os.CopyFS(s.dir+"-copy", os.DirFS(s.dir)))
	s.run(t).awaitReady()
	return func() {
		s.kill()
		check(t, os.RemoveAll(s.dir))
		check(t, os.Rename(s.dir+"-copy", s.dir))
	}
}

// awaitWatermark makes a write, and waits until the watermark covers it.
func (s *testServer) awaitWatermark(write string) {
	s.t.Helper()
	before := s.metric("shepherd_last_index")
	s.mustCreate(write)
	eventually(s.t, 20*time.Second, "the watermark of "+s.name, func() error {
		value := make([]byte, 512)
		size, err := unix.Getxattr(filepath.Dir(s.dir), "user.shepherd.committed."+s.name, value)
		if err != nil {
			return err
		}
		var index float64
		_, err = fmt.Sscan(string(value[:size]), new(string), &index)
		if err == nil && index <= before {
			err = fmt.Errorf("it is at entry %v, want more than %v", index, before)
		}
		return err
	})
}

// closeTerm makes a stopped server give no vote up to that term.
func (s *testServer) closeTerm(term uint64) {
	s.t.Helper()
	home, err := join.OpenHome(s.dir)
	check(s.t, err)
	cfg := storage.DefaultConfig()
	cfg.DataDir = s.dir
	files, err := storage.Open(&cfg, home.ID(), hclog.NewNullLogger())
	check(s.t, err)
	check(s.t, errors.Join(files.SetVote(term, []byte("nobody")), files.Close(), home.Close()))
}

// TestOlderCopyDoesNotVote rolls back the second copy of a write while the first is down.
func TestOlderCopyDoesNotVote(t *testing.T) {
	for _, place := range []string{"same path", "another path"} {
		t.Run(place, func(t *testing.T) {
			a, b, c := calmServers(t)
			a.awaitVoters(3)
			rollBack := b.copyAndRestart(t)
			c.kill()
			b.awaitWatermark("acknowledged")
			a.kill()
			rollBack()
			if place == "another path" {
				moved := filepath.Join(t.TempDir(), "moved")
				check(t, os.Rename(b.dir, moved))
				b.dir = moved
			}
			c.run(t)
			b.run(t).awaitLog("the repair waits")
			a.run(t)
			b.awaitRepair("raft.db", "rejoined")
			for _, s := range []*testServer{a, b, c} {
				s.mustHave("acknowledged")
			}
		})
	}
}

// TestOlderCopiesOfAllServersServe is a rollback on purpose, which must need no further step.
func TestOlderCopiesOfAllServersServe(t *testing.T) {
	for _, servers := range [][]*testServer{{bootstrap(t, "only")}, threeServers(t)} {
		servers[0].mustCreate("kept")
		var rollBacks []func()
		for _, s := range servers {
			s.mustHave("kept")
			rollBacks = append(rollBacks, s.copyAndRestart(t))
		}
		for _, s := range servers {
			s.awaitWatermark("forgotten-" + s.name)
		}
		for _, rollBack := range rollBacks {
			rollBack()
		}
		for _, s := range servers {
			s.run(t)
		}
		for _, s := range servers {
			s.mustHave("kept")
		}
		servers[0].awaitVoters(len(servers))
	}
}

// TestOlderCopiesOfDifferentTimesAgree lets the two older copies elect a leader without the newest. In that one's
// term, they would write other entries under its indexes.
func TestOlderCopiesOfDifferentTimesAgree(t *testing.T) {
	servers := threeServers(t)
	a, b, c := servers[0], servers[1], servers[2]
	a.mustCreate("kept")
	b.mustHave("kept")
	rollBacks := []func(){a.copyAndRestart(t), b.copyAndRestart(t)}
	for _, s := range servers {
		s.kill()
	}
	for _, s := range servers {
		s.run(t)
	}
	c.awaitReady()
	c.awaitWatermark("only-in-the-newest")
	used := c.metric("shepherd_term")
	rollBacks = append(rollBacks, c.copyAndRestart(t))
	for _, s := range servers {
		s.awaitWatermark("forgotten-" + s.name)
	}
	for _, rollBack := range rollBacks {
		rollBack()
	}
	c.run(t).awaitLog("the repair waits")
	a.run(t)
	b.run(t)
	a.awaitLog("going on without them")
	b.awaitLog("going on without them")
	c.signal(unix.SIGSTOP)
	a.awaitReady()
	if term := a.metric("shepherd_term"); term <= used {
		t.Errorf("the older copies lead in term %v, but the newest has entries of term %v", term, used)
	}
	c.signal(unix.SIGCONT)
	a.awaitVoters(3)
	c.mustHave("kept")
}

// TestOlderCopyDoesNotCondemnTheOriginal puts the original back while the server waits in the copy.
func TestOlderCopyDoesNotCondemnTheOriginal(t *testing.T) {
	a := bootstrap(t, "a")
	b := newServer(t, "b").joinVia(t, a)
	rollBack := b.copyAndRestart(t)
	b.awaitWatermark("acknowledged")
	a.kill()
	b.kill()
	check(t, os.Rename(b.dir, b.dir+"-original"))
	rollBack()
	b.run(t).awaitLog("the repair waits")
	check(t, os.Rename(b.dir, b.dir+"-copy"))
	check(t, os.Rename(b.dir+"-original", b.dir))
	b.signal(unix.SIGTERM)
	b.wait(30 * time.Second)
	a.run(t)
	b.run(t).mustHave("acknowledged")
}

// TestLostWritesAreArchived rolls back a whole machine to a time at which its peer was already off, which
// nobody can detect. It then follows the manual.
func TestLostWritesAreArchived(t *testing.T) {
	a, b, c := calmServers(t)
	a.awaitVoters(3)
	c.kill()
	rollBack := b.copyAndRestart(t)
	a.awaitWatermark("acknowledged")
	// A slow restart of b costs an election. If the others used that term again, the leader's log would
	// seem to match a's, and only the comparison of the states would show the loss.
	c.closeTerm(uint64(a.metric("shepherd_term")))
	a.kill()
	rollBack()
	check(t, unix.Removexattr(filepath.Dir(b.dir), "user.shepherd.committed."+b.name))
	c.run(t)
	b.run(t).awaitReady()
	a.run(t).awaitRepair("raft.db", "Lost writes")
	a.awaitLog("the old Raft log was archived")
	a.awaitReady()
	b.awaitVoters(3)

	for _, s := range []*testServer{a, b, c} {
		s.kill()
	}
	archived, err := filepath.Glob(a.dir + "/superseded/*/*")
	if err != nil || len(archived) != 3 {
		t.Fatalf("archived: %v, %v; want the log, the snapshots and the keys", archived, err)
	}
	for _, path := range archived {
		check(t, os.RemoveAll(filepath.Join(a.dir, filepath.Base(path))))
		check(t, os.Rename(path, filepath.Join(a.dir, filepath.Base(path))))
	}
	check(t, os.Remove(a.dir+"/server.json"))
	check(t, os.Remove(a.dir+"/pki/server.crt"))
	a.run(t).awaitLog("server started")
	a.kill()
	if p := start(t, nil, "recover", "--data-dir", a.dir); p.wait(60*time.Second) != 0 {
		t.Fatalf("recover: %s", p.out)
	}
	a.run(t).mustHave("acknowledged")
}
