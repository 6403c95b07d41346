package main

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"github.com/shepherd-project/shepherd/cluster/consensus"
)

// TestRecover loses two servers of three, recovers the third with one command,
// and takes the two back with their old data directories, both at once, though
// they are the old majority.
//
//gate:ci a recovery left two clusters that both took writes
//gate:proves status-without-leader quorum-recovery
func TestRecover(t *testing.T) {
	ctl := sheepctl(t)
	a := bootstrap(t, "a")
	b, c := newServer(t, "b").joinVia(t, a), newServer(t, "c").joinVia(t, a)
	a.awaitVoters(3)
	b.writeSecrets(1, 10)
	if out, ok := ctl(b, "cluster", "rotate-key"); !ok { // the log is sealed with two keys then
		t.Fatal(out)
	}
	last := b.writeSecrets(11, 20)
	recoverA := func() *process { return start(t, nil, "recover", "--data-dir", a.dir) }

	if p := recoverA(); p.wait(20*time.Second) != 1 || !strings.Contains(p.out.String(), "stop the server first") {
		t.Errorf("while it runs: %s", p.out)
	}
	b.kill()
	c.kill()
	eventually(t, 10*time.Second, "the leader is gone", func() error {
		if st, err := a.status(); err != nil || st.Leader != "" {
			return &unexpected{"there is a leader: " + st.Leader}
		}
		return nil
	})
	out, ok := ctl(a, "cluster", "status")
	for _, want := range []string{"1 more needed", "b (" + b.address, "c (" + c.address, "shepherd recover --data-dir " + a.dir} {
		if ok || !strings.Contains(out, want) {
			t.Errorf("status without a leader lacks %q:\n%s", want, out)
		}
	}
	a.kill()
	keys := filepath.Join(a.dir, "data.keys")
	if err := os.Rename(keys, keys+".away"); err != nil {
		t.Fatal(err)
	}
	if p := recoverA(); p.wait(20*time.Second) != 1 || !strings.Contains(p.out.String(), "data.keys does not fit the log") {
		t.Errorf("without the keys: %s", p.out)
	}
	if err := os.Rename(keys+".away", keys); err != nil {
		t.Fatal(err)
	}
	b.run(t)
	eventually(t, 20*time.Second, "b answers", func() error { _, err := b.status(); return err })
	if p := recoverA(); p.wait(20*time.Second) != 1 || !strings.Contains(p.out.String(), "quorum is not lost") {
		t.Errorf("while b answers: %s", p.out)
	}
	a.run(t)
	a.awaitReady() // with b: a recovery that failed has left nobody behind
	a.kill()
	b.kill()

	begun := time.Now()
	p := recoverA()
	if code := p.wait(60 * time.Second); code != 0 {
		t.Fatalf("recover: %d", code)
	}
	took := time.Since(begun)
	for _, want := range []string{"last entry: index", "may be lost", "left behind: b (", "restore epoch"} {
		if !strings.Contains(p.out.String(), want) {
			t.Errorf("recover does not say %q:\n%s", want, p.out)
		}
	}
	// The others are started first, against what it says.
	b.run(t)
	c.run(t)
	b.awaitReady()
	c.awaitReady()
	a.run(t)
	for _, s := range []*testServer{b, c} {
		eventually(t, 20*time.Second, s.name+" has noticed the other cluster", func() error {
			if _, out, err := s.get("/readyz?verbose"); err != nil || !strings.Contains(out, "there are two clusters") {
				return &unexpected{out}
			}
			return nil
		})
		if out, _ := ctl(s, "cluster", "status"); !strings.Contains(out, "there are two clusters") {
			t.Errorf("the status of %s does not say so:\n%s", s.name, out)
		}
		if err := created(s.post("late")); err == nil {
			t.Errorf("%s takes writes beside another cluster", s.name)
		}
	}
	b.kill()
	c.kill()
	a.awaitReady()
	t.Logf("recover took %v, with the start until ready %v", took.Round(time.Millisecond), time.Since(begun).Round(time.Millisecond))
	a.checkEpoch(20, last)
	a.writeSecrets(21, 25)

	begun = time.Now()
	b.run(t)
	c.run(t)
	st := a.awaitVoters(3)
	t.Logf("the old majority was back after %v", time.Since(begun).Round(time.Millisecond))
	if st.Leader != "a" {
		t.Errorf("leader %q", st.Leader)
	}
	for _, s := range []*testServer{b, c} {
		s.awaitReady()
		s.checkEpoch(25, last)
		if kept, err := filepath.Glob(filepath.Join(s.dir, "superseded", s.name+"-*", "raft.db")); err != nil || len(kept) != 1 {
			t.Errorf("the old log of %s was not kept: %v %v", s.name, kept, err)
		}
	}
	c.writeSecrets(26, 26)
	a.kill() // what was taken in counts
	eventually(t, 20*time.Second, "a write by those who returned", func() error { return created(b.post("after")) })
	b.kill()
	b.run(t) // no second time
	b.awaitReady()
	if kept, err := os.ReadDir(filepath.Join(b.dir, "superseded")); err != nil || len(kept) != 1 {
		t.Errorf("%v %v", kept, err)
	}
}

// TestRecoverRefusesWrongState: a server that the majority found to differ is
// no ground for a cluster, unless the administrator has nothing else.
func TestRecoverRefusesWrongState(t *testing.T) {
	a := bootstrap(t, "a")
	b := newServer(t, "b").joinVia(t, a)
	a.awaitVoters(2)
	last := a.writeSecrets(1, 5)
	b.kill()
	a.kill()
	db, err := raftboltdb.NewBoltStore(filepath.Join(a.dir, "raft.db"))
	if err != nil {
		t.Fatal(err)
	}
	err = db.Set([]byte("ShepherdDiffers"), []byte(consensus.ErrDiffers.Error()+": b, c at index 7"))
	if err := errors.Join(err, db.Close()); err != nil {
		t.Fatal(err)
	}
	p := start(t, nil, "recover", "--data-dir", a.dir)
	if code := p.wait(20 * time.Second); code != 1 {
		t.Errorf("exit code %d", code)
	}
	for _, want := range []string{"differs from that of the other servers", "b, c at index 7", "restore a backup", "--accept-different-state"} {
		if !strings.Contains(p.out.String(), want) {
			t.Errorf("the refusal lacks %q:\n%s", want, p.out)
		}
	}
	if p := start(t, nil, "recover", "--data-dir", a.dir, "--accept-different-state"); p.wait(20*time.Second) != 0 {
		t.Fatalf("with the administrator's word: %s", p.out)
	}
	a.run(t)
	a.awaitReady() // it counts again, and is not refused at its start
	a.checkEpoch(5, last)
}

// TestInterruptedRecoveryAcceptsJoins puts the log back after a recovery, which is the state of one that
// has died between its snapshot and the log's deletion. An earlier snapshot has the old members, and a
// server that replayed the log would lack the new epoch.
func TestInterruptedRecoveryAcceptsJoins(t *testing.T) {
	a := newServer(t, "a").run(t, "--bootstrap", "--snapshot-threshold=20", "--snapshot-interval=1s")
	a.awaitReady()
	b := newServer(t, "b").joinVia(t, a)
	a.awaitVoters(2)
	snapshots := func() []string {
		paths, err := filepath.Glob(filepath.Join(a.dir, "snapshots", "*[0-9]"))
		noError(t, err)
		return paths
	}
	before := snapshots()
	last := a.writeSecrets(1, 25)
	eventually(t, time.Minute, "a snapshot with both members", func() error {
		if slices.Equal(snapshots(), before) {
			return errors.New("there is no new snapshot")
		}
		return nil
	})
	b.kill()
	a.kill()
	log := map[string][]byte{}
	for _, name := range []string{"raft.db", "raft.journal"} {
		content, err := os.ReadFile(filepath.Join(a.dir, name))
		noError(t, err)
		log[name] = content
	}
	if p := start(t, nil, "recover", "--data-dir", a.dir); p.wait(time.Minute) != 0 {
		t.Fatalf("recover: %s", p.out)
	}
	for name, content := range log {
		noError(t, os.WriteFile(filepath.Join(a.dir, name), content, 0o600))
	}

	a.run(t).awaitReady()
	b.run(t)
	c := newServer(t, "c").joinVia(t, a)
	a.awaitVoters(3)
	c.checkEpoch(25, last)
}

// TestRecoveredCopyLeavesTheBackupsAlone recovers a copy of a server that could not reach the others.
func TestRecoveredCopyLeavesTheBackupsAlone(t *testing.T) {
	u, dir, shared := newBackupUser(t), t.TempDir(), t.TempDir()
	a := bootstrap(t, "a")
	b := newServer(t, "b").joinVia(t, a)
	a.awaitVoters(2)
	noError(t, os.WriteFile(dir+"/pass", []byte("correct horse\n"), 0o600))
	u.ok(a, "backup schedule --interval 6h --keep 1 --yes --to "+shared+" --passphrase-file "+dir+"/pass", shared)
	a.awaitBackups("the first backup")
	a.kill()
	b.kill()
	backups := func() []string {
		names, err := filepath.Glob(shared + "/shepherd-*")
		noError(t, err)
		return names
	}
	original := backups()
	noError(t, os.CopyFS(dir+"/copy", os.DirFS(a.dir)))
	a.dir = dir + "/copy"
	if p := start(t, nil, "recover", "--data-dir", a.dir); p.wait(60*time.Second) != 0 || !strings.Contains(p.out.String(), "are paused") {
		t.Fatalf("recover must succeed, and warn of the pause: %s", p.out)
	}
	a.run(t).awaitReady()
	u.wantPaused(a, "a:"+shared)
	a.awaitLog("backups are paused")
	if got := backups(); len(got) != 1 || !slices.Equal(got, original) {
		t.Errorf("the unconfirmed cluster has changed %v to %v", original, got)
	}
	u.ok(a, "cluster confirm-restore", "the cluster is confirmed")
	a.awaitBackups("backups of the recovered cluster")
	if got := backups(); len(got) != 2 || !slices.Contains(got, original[0]) {
		t.Errorf("backups = %v, want one beside %v", got, original)
	}
}
