package main

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/cluster/storage"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// withoutJournal is the commit of v0.10.0, the last release that knows only raft.db.
const withoutJournal = "73b41a87"

// releaseWithoutJournal returns a change that makes a command run that release.
func releaseWithoutJournal(t *testing.T) func(*exec.Cmd) {
	t.Helper()
	return earlierRelease(t, withoutJournal, "v0.10.0")
}

func earlierRelease(t *testing.T, commit, version string) func(*exec.Cmd) {
	t.Helper()
	testenv.History(t, commit)
	build := exec.Command("../../scripts/earlier", "programs", commit, version)
	build.Stderr = t.Output()
	out, err := build.Output()
	noError(t, err)
	return func(cmd *exec.Cmd) { cmd.Path = filepath.Join(strings.TrimSpace(string(out)), "bin", "shepherd") }
}

// TestOnlyServerGoesBackToAReleaseWithoutJournal alternates between the releases. No peer could make up for a lost entry.
//
//gate:proves version-skew
func TestOnlyServerGoesBackToAReleaseWithoutJournal(t *testing.T) {
	earlier := releaseWithoutJournal(t)
	a := newServer(t, "a")
	var written []string
	use := func(release func(*exec.Cmd), name string, args ...string) {
		t.Helper()
		a.runAs(t, release, args...).awaitReady()
		for _, name := range written {
			a.mustHave(name)
		}
		a.mustCreate(name)
		written = append(written, name)
	}
	use(earlier, "before", "--bootstrap")
	a.kill()
	use(nil, "after-its-crash")
	a.stopCleanly()
	use(earlier, "back")
	a.stopCleanly()
	use(nil, "only-in-the-journal")
	a.kill()

	mustRefuse := func(p *process) {
		t.Helper()
		if code := p.wait(time.Minute); code != 1 || !strings.Contains(p.out.String(), "run that release's 'shepherd compact'") {
			t.Fatalf("v0.10.0 after a crash: exit %d: %s", code, p.out)
		}
	}
	mustRefuse(a.runAs(t, earlier).process)
	mustRefuse(start(t, earlier, "recover", "--data-dir", a.dir))
	if p := start(t, earlier, "compact", "--data-dir", a.dir); p.wait(time.Minute) != 0 { // it copies what it does not know
		t.Fatalf("compact of v0.10.0: %s", p.out)
	}
	use(nil, "after-the-refusal")
	a.kill()
	if p := start(t, nil, "compact", "--data-dir", a.dir); p.wait(time.Minute) != 0 {
		t.Fatalf("compact: %s", p.out)
	}
	use(earlier, "after-the-advice")
	a.kill()
	use(nil, "last")
	if _, err := os.Stat(filepath.Join(a.dir, "repairs.json")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a release has repaired something: %v", err)
	}
}

// TestOnlyServerGoesBackAfterACrash: people go back because a release crashes. v0.11.0 needs no step before that.
//
//gate:proves version-skew
func TestOnlyServerGoesBackAfterACrash(t *testing.T) {
	goBackAfterCrashes(t, earlierRelease(t, "42360354", "v0.11.0"))
}

func goBackAfterCrashes(t *testing.T, earlier func(*exec.Cmd)) {
	a := newServer(t, "a")
	a.runAs(t, earlier, "--bootstrap").awaitReady()
	a.mustCreate("before")
	a.kill()
	a.run(t).mustHave("before")
	for i := range 6 { // they pass a checkpoint
		if res, body, err := a.postLarge(fmt.Sprint("large-", i)); err != nil || res.StatusCode != http.StatusCreated {
			t.Fatalf("%v: %.200s", err, body)
		}
	}
	a.mustCreate("only-in-the-journal")
	a.kill()
	a.runAs(t, earlier).mustHave("only-in-the-journal")
	a.mustHave("large-0")
	if _, err := os.Stat(filepath.Join(a.dir, "repairs.json")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a release has repaired something: %v", err)
	}
}

// TestReleaseWithoutJournalDoesNotVoteWithAShorterLog goes back on the server that has the second copy of a write.
func TestReleaseWithoutJournalDoesNotVoteWithAShorterLog(t *testing.T) {
	earlier := releaseWithoutJournal(t)
	a, b, c := calmServers(t)
	a.awaitVoters(3)
	c.kill()
	a.mustCreate("kept")
	b.kill()
	a.kill()
	b.runAs(t, earlier)
	c.run(t)
	awaitBlame(t, c, "a newer release")
	a.run(t)
	b.awaitRepair("raft.db", "rejoined")
	b.process.mustExit(1, "too old for this cluster")
	b.run(t).awaitReady() // beside the journal of its former log
	a.awaitVoters(3)
	for _, s := range []*testServer{a, b, c} {
		s.mustHave("kept")
	}
}

// awaitBlame waits until a server has no leader, and says that of the second member.
func awaitBlame(t *testing.T, s *testServer, detail string) {
	t.Helper()
	eventually(t, time.Minute, "the status does not say "+detail, func() error {
		st, err := s.status()
		if err == nil && (st.Leader != "" || len(st.Members) != 3 || !strings.Contains(st.Members[1].Detail, detail)) {
			err = fmt.Errorf("%+v", st)
		}
		return err
	})
}

// flipInLastCommand flips a bit in the last entry of a journal that has not wrapped.
func flipInLastCommand(path string) error {
	const block, inEntry = 4096, 170
	content, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	const kindOffset, appendKind = 19, 1
	for at := len(content) - block; at >= 2*block; at -= block {
		isHeader := bytes.Contains(content[at:at+128], []byte("\x00crc"))
		if isHeader && content[at+kindOffset] == appendKind {
			content[at+inEntry] ^= 1
			return os.WriteFile(path, content, 0o600)
		}
	}
	return errors.New("the journal has no entry")
}

// TestDamagedJournalIsNoShorterLog damages the journal that has the second copy of an acknowledged write.
// Its server must wait for the first copy.
//
//gate:proves corruption
func TestDamagedJournalIsNoShorterLog(t *testing.T) {
	a, b, c := calmServers(t)
	earlier, err := os.ReadFile(filepath.Join(b.dir, storage.JournalFile))
	noError(t, err)
	b.stopCleanly()
	b.run(t)
	for _, damage := range []struct {
		name, action string
		how          func(string) error
	}{
		{"flipped", "restored from a", flipInLastCommand},
		{"earlier", "rejoined", func(path string) error { return os.WriteFile(path, earlier, 0o600) }},
		{"missing", "rejoined", os.Remove},
	} {
		a.awaitVoters(3)
		c.kill()
		a.mustCreate(damage.name)
		b.kill()
		a.kill()
		b.spoil(storage.JournalFile, damage.how)
		b.run(t)
		c.run(t)
		awaitBlame(t, c, "raft.journal is corrupt")
		a.run(t)
		b.awaitRepair(storage.JournalFile, damage.action)
		for _, s := range []*testServer{a, b, c} {
			s.mustHave(damage.name)
		}
		b.forgetRepairs()
	}
	a.awaitVoters(3)
	b.spoil(storage.JournalFile, os.Remove) // while it runs
	b.awaitRepair(storage.JournalFile, "from memory")
	a.mustCreate("later")
	b.kill()
	b.run(t).mustHave("later")
}
