package backup

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/cluster/backup/internal/vault"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/fsm"
)

func TestLocalBackupsKeepToTheirShare(t *testing.T) {
	var kept []savedBackup
	for i, name := range []string{"old", "yesterday", "scheduled", "burst", "latest"} {
		hour := []int{-30, -1, 1, 7, 8}[i]
		kept = append(kept, savedBackup{name: name, revision: uint64(i), size: 10, made: time.Date(2031, 1, 2, hour, 0, 0, 0, time.UTC)})
	}
	for size, want := range map[uint64][]string{
		500: nil, 499: {"burst"}, 300: {"burst", "old"}, 0: {"burst", "old", "yesterday", "scheduled"},
	} {
		if got := overShare(kept[4], kept, size, DefaultInterval); !slices.Equal(got, want) {
			t.Errorf("on a disk of %d bytes, %v go, want %v", size, got, want)
		}
	}
}

// A restore brings back an older passphrase, while the disk may hold backups with a newer one.
func TestPassphraseFileForgetsNone(t *testing.T) {
	disk := &Disk{DataDir: t.TempDir()}
	first, second := newPassphrase(), newPassphrase()
	path, _ := backupOf(t, 1, second)
	for _, p := range []*policy{{Passphrase: first}, {Passphrase: second, Earlier: []string{first}}, {Passphrase: first}} {
		if err := disk.prepare(p); err != nil {
			t.Fatal(err)
		}
	}
	p, err := LoadPassphrase(filepath.Join(disk.DataDir, PassphraseFile))
	if err != nil || string(p.Secret) != first || p.Note != "" {
		t.Fatalf("%+v %v", p, err)
	}
	if b, err := p.Open(path); err != nil || b.Header.Encryption.LogN != generatedLogN {
		t.Error(err)
	}
	if e := newEncryption([]byte("shepherd-SHORT")); e.LogN != scryptLogN {
		t.Errorf("a user's passphrase is stretched with 2^%d", e.LogN)
	}
}

func TestBackupThatChangedOnItsWayIsRefused(t *testing.T) {
	dir, texts := t.TempDir(), []string{"measured", "MEASURED"}
	c := &content{name: "b", write: func(w io.Writer) error {
		_, err := io.WriteString(w, texts[0])
		texts = texts[1:]
		return err
	}}
	err := errors.Join(c.measure(t.Context()), dirTarget{Dir: vault.Dir{Path: dir, Admit: (&Keeper{}).admit}}.save(t.Context(), c))
	if left, _ := os.ReadDir(dir); !errors.Is(err, ErrDamaged) || len(left) > 0 {
		t.Errorf("%v, and %v is left", err, left)
	}
}

func TestOverdueTargetIsAProblem(t *testing.T) {
	ca, err := pki.NewCA(time.Now())
	if err != nil {
		t.Fatal(err)
	}
	k := newKeeper(KeeperConfig{Schedule: Schedule{Interval: time.Hour}, Source: &Source{CA: ca, Cluster: &crown{}, Name: "s"}}, KindLocal, dirTarget{Dir: vault.Dir{Path: "/b"}}, newMetrics())
	for _, c := range []struct {
		since, newest time.Duration // ages; 0 means that there is no backup
		want          bool
	}{{9 * time.Hour, 90 * time.Minute, false}, {0, 3 * time.Hour, true}, {time.Hour, 0, false}, {3 * time.Hour, 0, true}} {
		k.since, k.state = time.Now().Add(-c.since), keeperState{listed: true}
		if c.newest > 0 {
			k.state.newest.made = time.Now().Add(-c.newest)
		}
		r := Report{Now: time.Now(), Targets: []Target{k.describe()}}
		r.judge()
		if c.want != (len(r.Problems) == 1 && r.Problems[0].Failed && strings.Contains(r.Problems[0].Message, "overdue")) {
			t.Errorf("%+v: %+v", c, r.Problems)
		}
	}
}

func TestVerify(t *testing.T) {
	scratch := t.TempDir()
	path, _ := backupOf(t, 20, "")
	t.Setenv("TMPDIR", scratch)
	b, err := Open(path, nil)
	if err != nil {
		t.Fatal(err)
	}
	if objects, err := b.Verify(t.Context()); objects != 20 || err != nil {
		t.Errorf("%d objects: %v", objects, err)
	}
	if left, err := os.ReadDir(scratch); err != nil || len(left) > 0 {
		t.Errorf("%v is left: %v", left, err)
	}
}

func TestCompare(t *testing.T) {
	op := func(verb fsm.Verb, name, data string) fsm.Op {
		return fsm.Op{Verb: verb, Key: fsm.Key{Resource: "secrets", Name: name}, UID: name, Data: []byte(data)}
	}
	view := func(ops ...fsm.Op) *fsm.View {
		store := fsm.New(fsm.DefaultConfig())
		for i, o := range ops {
			store.Apply(&raft.Log{Index: uint64(i + 1), Term: 1, Data: fsm.EncodeEntry([]fsm.Command{{Term: 1, Time: 1, Ops: []fsm.Op{o}}})})
		}
		return store.View()
	}
	a, b, c := op(fsm.Create, "a", "1"), op(fsm.Create, "b", "1"), op(fsm.Create, "c", "1")
	now := view(a, b, c, op(fsm.Update, "b", "2"), op(fsm.Delete, "c", ""), op(fsm.Create, "d", "1"))
	if got, err := compare(view(a, b, c), now); err != nil || !slices.Equal(got, []Difference{{"secrets", 1, 1, 1, 1}}) {
		t.Errorf("%v %v", got, err)
	}
	if _, err := compare(view(op(fsm.Create, "a", "other"), b, c), now); !errors.Is(err, ErrIncomplete) {
		t.Errorf("a backup with a wrong object: %v", err)
	}
}

func TestNewestOf(t *testing.T) {
	at := func(name, cluster string, epoch, revision uint64, hour int) Entry {
		return Entry{Name: name, Cluster: cluster, Revision: epoch<<fsm.EpochBits + revision, Created: time.Date(2031, 1, 1, hour, 0, 0, 0, time.UTC)}
	}
	for want, entries := range map[string][]Entry{
		"no backup":                  nil,
		"right clock":                {at("wrong clock", "c", 0, 1, 9000), at("right clock", "c", 0, 2, 2)},
		"after the restore":          {at("before", "c", 0, 9, 1), at("after the restore", "c", 1, 2, 2)},
		"later ones of its original": {at("original", "c", 0, 9, 3), at("trial", "c", 1, 2, 2), at("trial goes on", "c", 1, 3, 4)},
		"several clusters":           {at("a", "c", 0, 1, 1), at("b", "d", 0, 2, 2)},
	} {
		if e, err := newestOf(entries); err == nil && e.Name != want || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%q, %v; want %s", e.Name, err, want)
		}
	}
}

func TestLocalBackupsFromBeforeARestoreGoOnlyForSpace(t *testing.T) {
	for size, want := range map[uint64]int{1000: 2, 100: 0} {
		k := newKeeper(KeeperConfig{Schedule: Schedule{Keep: 1}, Source: &Source{Store: fsm.New(fsm.DefaultConfig())}}, KindLocal, dirTarget{Dir: vault.Dir{Path: t.TempDir()}}, newMetrics())
		k.diskSize = func() (uint64, error) { return size, nil }
		before := []savedBackup{{name: "a", revision: 1, size: 10}, {name: "b", revision: 2, size: 10}}
		if left := k.prune(t.Context(), savedBackup{name: "latest", revision: 1 << fsm.EpochBits, size: 10}, before, nil); len(left) != want {
			t.Errorf("on a disk of %d bytes, %v stay", size, left)
		}
	}
}
