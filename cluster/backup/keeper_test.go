package backup

import (
	"context"
	"fmt"
	"os"
	"path"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/cluster/backup/internal/vault"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/fsm"
)

// steppedCluster is a cluster whose clock and keepers the test moves.
type steppedCluster struct {
	still
	t     *testing.T
	state *Backup
	now   time.Time
}

func (c *steppedCluster) Now() time.Time { return c.now }

func (c *steppedCluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func newSteppedCluster(t *testing.T) *steppedCluster {
	ca, err := pki.NewCA(time.Now())
	c := &steppedCluster{t: t, state: &Backup{CA: ca, Store: fsm.New(fsm.DefaultConfig())}, now: time.Now()}
	c.must(err)
	return c
}

func (c *steppedCluster) keeper(kind string, to target, keep int) *Keeper {
	source := &Source{CA: c.state.CA, Store: c.state.Store, Cluster: c, Name: "s"}
	k := newKeeper(KeeperConfig{Schedule: Schedule{Interval: time.Hour, Keep: keep}, Source: source, Logger: hclog.NewNullLogger()}, kind, to, newMetrics())
	k.secret = func() ([]byte, error) { return []byte(steppedPassphrase), nil }
	return k
}

var steppedPassphrase = newPassphrase()

func (c *steppedCluster) write(op fsm.Op) {
	c.must(applyOps(c.state.Store, c.state.Store.View().Index()+1, 1, op))
}

// step changes the state, moves the clock, and lets a keeper make one attempt.
func (c *steppedCluster) step(k *Keeper, by time.Duration) error {
	name := fmt.Sprint(c.state.Store.View().Index())
	c.write(fsm.Op{Verb: fsm.Create, Key: fsm.Key{Resource: "secrets", Name: name}, UID: name, Data: []byte("x")})
	c.now = c.now.Add(by)
	_, err := k.once(c.t.Context())
	return err
}

func (c *steppedCluster) names(in target) (names []string) {
	saved, err := in.list(c.t.Context())
	c.must(err)
	for _, b := range saved {
		names = append(names, b.name)
	}
	return names
}

func (c *steppedCluster) restored(from dirTarget, name string) *steppedCluster {
	b, err := Open(path.Join(from.Path, name), []byte(steppedPassphrase))
	c.must(err)
	_, err = b.Restore(RestoreConfig{DataDir: c.t.TempDir(), Name: "spare", Address: "127.0.0.1:1", Now: c.now})
	c.must(err)
	return &steppedCluster{t: c.t, state: b, now: c.now}
}

func (c *steppedCluster) confirm() {
	c.write(fsm.Op{Verb: fsm.Delete, Key: fsm.RestoreKey, UID: c.state.Store.View().Get(fsm.RestoreKey).UID})
}

func tempTarget(t *testing.T) dirTarget {
	return dirTarget{Dir: vault.Dir{Path: t.TempDir(), Admit: func(context.Context, int64) error { return nil }}}
}

func TestRestoredCopyLeavesASharedTargetAlone(t *testing.T) {
	for _, kind := range []string{KindDirectory, KindFlags} {
		c, dir := newSteppedCluster(t), tempTarget(t)
		original := c.keeper(kind, dir, 2)
		c.must(c.step(original, time.Hour))
		c.must(c.step(original, time.Hour))
		before := c.names(dir)

		spare := c.restored(dir, before[0])
		copied := spare.keeper(kind, dir, 1)
		c.must(spare.step(copied, time.Hour))
		if got := c.names(dir); !slices.Equal(got, before) || copied.describe().Error != heldReason {
			t.Fatalf("%s, unconfirmed: %v, want %v; %+v", kind, got, before, copied.describe())
		}
		spare.confirm()
		c.must(spare.step(copied, 0))
		if got := c.names(dir); len(got) != 3 || !slices.Equal(got[:2], before) {
			t.Fatalf("%s, confirmed: %v, want one after %v", kind, got, before)
		}
		c.must(c.step(original, time.Hour))
		if got := c.names(dir); len(got) != 3 || got[0] != before[1] {
			t.Errorf("%s: the original must not count the copy's backup: %v", kind, got)
		}
	}
}

func TestUnconfirmedRestoreKeepsEarlierLocalBackups(t *testing.T) {
	c, dir := newSteppedCluster(t), tempTarget(t)
	for range 3 {
		c.must(c.step(c.keeper(KindLocal, dir, 3), time.Hour))
	}
	before := c.names(dir)
	spare := c.restored(dir, before[0])
	k := spare.keeper(KindLocal, dir, 1)
	k.diskSize = func() (uint64, error) { return 0, nil }
	c.must(spare.step(k, time.Minute))
	got := c.names(dir)
	if len(got) != 4 || !slices.Equal(got[:3], before) {
		t.Fatalf("%v, want one after %v", got, before)
	}
	if !spare.restored(dir, got[3]).state.Store.View().RestoreUnconfirmed() {
		t.Error("the copy of a copy counts as confirmed")
	}
}

func TestClockSetBackPrunesNoNewerBackup(t *testing.T) {
	c, dir := newSteppedCluster(t), tempTarget(t)
	for range 3 {
		c.must(c.step(c.keeper(KindDirectory, dir, 3), time.Hour))
	}
	want := c.names(dir)[1:]
	c.must(c.step(c.keeper(KindDirectory, dir, 1), -time.Minute))
	if got := c.names(dir); !slices.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}

func TestClockJumpAndAnotherClusterCostNoBackups(t *testing.T) {
	c, other, dir := newSteppedCluster(t), newSteppedCluster(t), tempTarget(t)
	c.must(other.step(other.keeper(KindDirectory, dir, 1), 0))
	foreign, k := c.names(dir)[0], c.keeper(KindDirectory, dir, 3)
	const year = 365 * 24 * time.Hour
	for i, by := range []time.Duration{0, year, time.Hour - year, time.Hour} {
		c.must(c.step(k, by))
		if got, want := c.names(dir), 1+min(i+1, 3); len(got) != want {
			t.Fatalf("step %d: %v, want %d backups", i, got, want)
		}
	}
	_, err := os.Stat(path.Join(dir.Path, foreign))
	c.must(err)
}
