package main

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/agent/host/disktest"
	"github.com/shepherd-project/shepherd/cluster/storage"
)

func zeroMarks(path string) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.Write(make([]byte, 8<<10))
	return errors.Join(err, f.Close())
}

// mustExit runs a command on the server's data directory, and checks its exit code and its words.
func (s *testServer) mustExit(code int, command string, words ...string) {
	s.t.Helper()
	p := start(s.t, nil, append(strings.Fields(command), "--data-dir", s.dir)...)
	p.mustExit(code, words...)
}

func (p *process) mustExit(code int, words ...string) {
	p.t.Helper()
	if got := p.wait(time.Minute); got != code {
		p.t.Fatalf("the exit code is %d, want %d:\n%s", got, code, p.out)
	}
	for _, want := range words {
		if !strings.Contains(p.out.String(), want) {
			p.t.Errorf("the output lacks %q:\n%s", want, p.out)
		}
	}
}

// TestAllServersLoseTheirMarks: one power cut tears the same flash page everywhere.
//
//gate:proves corruption
func TestAllServersLoseTheirMarks(t *testing.T) {
	a, b, c := calmServers(t)
	a.awaitVoters(3)
	c.kill()
	a.mustCreate("kept")
	b.kill()
	a.kill()
	for _, s := range []*testServer{a, b, c} {
		s.spoil(storage.JournalFile, zeroMarks)
	}
	for range 2 { // a restart does not make the logs current
		b.run(t)
		c.run(t)
		eventually(t, time.Minute, "b waits for a", func() error {
			if out := b.out.String(); !strings.Contains(out, "counts only when all voters respond. Start a") {
				return &unexpected{out}
			}
			return nil
		})
		if st, err := b.status(); err != nil || st.Leader != "" {
			t.Fatalf("the leader is %q, %v", st.Leader, err)
		}
		b.awaitRepairRecord("marks") // only the first start finds them
		c.awaitRepairRecord("marks")
		b.kill()
		c.kill()
	}
	for _, s := range []*testServer{a, b, c} {
		s.run(t)
	}
	for _, s := range []*testServer{a, b, c} {
		s.mustHave("kept")
		s.awaitRepairRecord("marks")
	}
	a.mustCreate("later")
}

// awaitRepairRecord waits for a word in repairs.json, and requires that no write counts as lost.
func (s *testServer) awaitRepairRecord(word string) {
	s.t.Helper()
	eventually(s.t, time.Minute, s.name+" records "+word, func() error {
		text, err := os.ReadFile(filepath.Join(s.dir, "repairs.json"))
		if err == nil && (!strings.Contains(string(text), word) || strings.Contains(string(text), "lostWrites")) {
			err = &unexpected{string(text)}
		}
		return err
	})
}

// TestOnlyServerKeepsTheSoundPart follows the advice of a server whose journal is damaged.
//
//gate:proves corruption
func TestOnlyServerKeepsTheSoundPart(t *testing.T) {
	a := bootstrap(t, "a")
	a.mustCreate("first")
	a.kill()
	a.spoil(storage.JournalFile, zeroMarks)
	a.run(t).mustHave("first")
	a.kill()
	a.mustExit(1, "recover --accept-loss", "only member of its cluster; start it")

	var earlier []byte
	for _, damage := range []struct {
		name, loss string
		how        func(string) error
	}{
		{"flipped", "giving up: entry ", flipInLastCommand},
		{"missing", "giving up: an unknown number", os.Remove},
		{"copied", "giving up: an unknown number", func(path string) error { return os.WriteFile(path, earlier, 0o600) }},
	} {
		a.run(t).mustCreate(damage.name)
		var err error
		earlier, err = os.ReadFile(filepath.Join(a.dir, storage.JournalFile))
		noError(t, err)
		a.stopCleanly()
		a.run(t).mustCreate(damage.name + "-last")
		a.kill()
		a.spoil(storage.JournalFile, damage.how)
		a.run(t).process.mustExit(1, "raft.journal is corrupt", "shepherd recover --accept-loss")
		a.mustExit(1, "recover", "--accept-loss keeps the log up to entry")
		a.mustExit(0, "recover --accept-loss", "raft.journal is corrupt", damage.loss, "restore epoch")
		a.run(t).mustHave(damage.name)
		a.mustHave("first")
		a.mustCreate(damage.name + "-after")
		a.stopCleanly()
	}
	if kept, err := filepath.Glob(filepath.Join(a.dir, storage.SupersededDir, "*", storage.LogFile)); len(kept) != 3 {
		t.Errorf("the damaged logs are %v, %v", kept, err)
	}
}

// TestLossIsRefusedWhileAPeerHasASoundLog then damages all logs, and takes the others into the new epoch.
func TestLossIsRefusedWhileAPeerHasASoundLog(t *testing.T) {
	a, b, c := calmServers(t)
	a.awaitVoters(3)
	a.mustCreate("kept")
	a.stopCleanly()
	a.run(t).mustCreate("later")
	for _, s := range []*testServer{a, b, c} {
		s.kill()
	}
	a.spoil(storage.JournalFile, os.Remove)
	b.run(t)
	eventually(t, time.Minute, "b responds", func() error { _, err := b.status(); return err })
	a.mustExit(1, "recover --accept-loss", "another server has a sound log: b at "+b.address)
	if _, err := os.Stat(filepath.Join(a.dir, storage.SupersededDir)); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the refusal has changed the directory: %v", err)
	}

	b.kill()
	b.spoil(storage.JournalFile, os.Remove)
	c.spoil(storage.JournalFile, os.Remove)
	a.mustExit(0, "recover --accept-loss", "giving up", "left behind: b (")
	a.run(t).mustHave("kept")
	b.run(t)
	c.run(t)
	a.awaitVoters(3)
	b.mustHave("kept")
	c.mustHave("kept")
}

// TestCompactedServerStartsOnAFullDisk leaves no byte free. The second time, the journal is gone too.
func TestCompactedServerStartsOnAFullDisk(t *testing.T) {
	a := newServer(t, "a")
	smallDisk(t, a, "32m")
	a.run(t, "--bootstrap").awaitReady()
	a.mustCreate("before")
	for _, name := range []string{"with-journal", "without-journal"} {
		a.stopCleanly()
		a.mustExit(0, "compact")
		if name == "without-journal" {
			a.spoil(storage.JournalFile, os.Remove)
		}
		filler := fill(t, a)
		a.run(t).awaitReady()
		a.mustHave("before")
		for i := range 200 {
			if code, body, err := a.post(fmt.Sprint(name, "-", i)); code != http.StatusCreated {
				t.Fatalf("%s: write %d: %d %s, %v", name, i, code, body, err)
			}
		}
		a.kill()
		noError(t, os.Remove(filler))
		a.run(t).mustHave(name + "-199")
	}
	a.kill()
}

// XFS creates no file on a full disk, not even an empty one.
func TestServerStartsOnFullXFS(t *testing.T) {
	disk := disktest.Mount(t, "xfs", 300<<20)
	a := newServer(t, "a")
	a.dir = filepath.Join(disk, "data")
	a.run(t, "--bootstrap").awaitReady()
	a.mustCreate("before")
	a.stopCleanly()
	a.mustExit(0, "compact")
	fill(t, a)
	for i := 0; os.WriteFile(fmt.Sprint(disk, "/small-", i), make([]byte, 4096), 0o600) == nil; i++ {
	}
	a.run(t).awaitReady()
	a.mustHave("before")
	a.mustCreate("after")
	a.kill()
}
