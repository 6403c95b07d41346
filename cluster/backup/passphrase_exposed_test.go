package backup

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/fsm"
)

func TestOnlyALaterPassphraseReleasesTheTarget(t *testing.T) {
	store := fsm.New(fsm.DefaultConfig())
	enter := func(phase join.CAPhase, pin string, retires bool) {
		op, err := putOp(store.View(), join.CAKey, join.CARecord{Version: 1, Phase: phase, Pin: pin, RetiresPassphrase: retires})
		noError(t, err)
		noError(t, errors.Join(err, applyOps(store, store.View().Index()+1, 1, op)))
	}
	change := func(c Change) error {
		p, err := readPolicy(store.View())
		noError(t, err)
		if p, err = p.with(c, savedAt); err != nil {
			return err
		}
		ops, err := p.ops(store.View())
		return errors.Join(err, applyOps(store, store.View().Index()+1, 1, ops...))
	}
	want := func(passphrase string, want error) {
		t.Helper()
		noError(t, change(Change{Passphrase: passphrase}))
		for kind, want := range map[string]error{KindS3: want, KindDirectory: want, KindLocal: nil} {
			k := &Keeper{kind: kind, cfg: KeeperConfig{Source: &Source{Store: store}}}
			if err := k.mayUpload(&content{passphrase: []byte(passphrase)}); !errors.Is(err, want) {
				t.Errorf("%s with %q: %v, want %v", kind, passphrase, err, want)
			}
		}
	}
	want("first", nil)
	enter(join.CADone, "by v0.11.0", false)
	want("first", nil)
	enter(join.CATrust, "pin", true)
	want("too early", errReplacingCA)
	enter(join.CARefuse, "pin", true)
	want("first", errReplacingCA)
	enter(join.CADone, "pin", true)
	want("first", errExposed)
	if err := change(Change{Target: new("/backups")}); !errors.Is(err, errExposed) {
		t.Errorf("a first target: %v", err)
	}
	noError(t, change(Change{Target: new("/backups"), Passphrase: "second"}))
	want("second", nil)
	if err := change(Change{Passphrase: "first"}); !errors.Is(err, errEarlierPassphrase) {
		t.Errorf("going back to the exposed passphrase: %v", err)
	}
	k := &Keeper{kind: KindS3, cfg: KeeperConfig{Source: &Source{Store: store}}}
	if k.mayUpload(&content{passphrase: []byte("first")}) == nil {
		t.Error("a keeper of the former schedule uploads")
	}
	enter(join.CARefuse, "next", true)
	want("second", errReplacingCA)
	want("third", nil)
}

func TestAServersOwnBackupsWaitForANewPassphraseFile(t *testing.T) {
	before, after := savedAt.Add(-time.Hour), savedAt.Add(time.Hour)
	for name, c := range map[string]struct {
		phase      join.CAPhase
		passphrase string
		written    time.Time
		want       error
	}{
		"no rotation":                  {"", "own", before, nil},
		"during a rotation":            {join.CARenew, "own", after, errExposedFile},
		"the old file":                 {join.CADone, "own", before, errExposedFile},
		"a new file":                   {join.CADone, "own", after, nil},
		"the cluster's new passphrase": {join.CADone, "new", before, nil},
		"the cluster's old passphrase": {join.CADone, "old", after, errExposedFile},
	} {
		state := records{policyKey: scheduleWith("", "new", "old"), renewedKey: renewal{Version: 1, CA: "pin"}}
		if c.phase != "" {
			state[join.CAKey] = join.CARecord{Version: 1, Phase: c.phase, Pin: "pin", Began: savedAt, RetiresPassphrase: true}
		}
		file := filepath.Join(t.TempDir(), "pass")
		noError(t, os.WriteFile(file, []byte(c.passphrase), 0o600))
		noError(t, os.Chtimes(file, c.written, c.written))
		cfg := KeeperConfig{Schedule: Schedule{PassphraseFile: file}, Source: &Source{Store: state.backup(t, testCA(t)).Store}}
		if err := newKeeper(cfg, KindFlags, nil, metrics{}).mayUpload(&content{passphrase: []byte(c.passphrase)}); !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", name, err, c.want)
		}
	}
}

func TestSuccessorOfAPassphrase(t *testing.T) {
	present := ParsePassphrase(passphraseText("second", []string{"first"}))
	next := present.Successor()
	noError(t, present.CheckSuccessor(next))
	if want := passphraseText(string(next.Secret), []string{"second", "first"}); string(next.Text()) != string(want) {
		t.Errorf("its file is %q", next.Text())
	}
	for _, text := range []string{"second", "\ufefffirst\r\n", " \n", "\xff\x00"} {
		if present.CheckSuccessor(ParsePassphrase([]byte(text))) == nil {
			t.Errorf("%q is accepted", text)
		}
	}
}

func TestWritingAnOldPassphraseAgainDoesNotRenewIt(t *testing.T) {
	store := records{policyKey: scheduleWith("", "the cluster's")}.backup(t, testCA(t)).Store
	commit := func(_ context.Context, op fsm.Op) error { return applyOps(store, store.View().Index()+1, 1, op) }
	enter := func(phase join.CAPhase, pin string) {
		op, err := putOp(store.View(), join.CAKey, join.CARecord{Version: 1, Phase: phase, Pin: pin, Began: savedAt, RetiresPassphrase: true})
		noError(t, errors.Join(err, commit(t.Context(), op)))
	}
	// Each call is another server, whose file was written just now.
	want := func(passphrase string, want error) {
		t.Helper()
		file, written := filepath.Join(t.TempDir(), "pass"), savedAt.Add(time.Hour)
		noError(t, errors.Join(os.WriteFile(file, []byte(passphrase), 0o600), os.Chtimes(file, written, written)))
		k := newKeeper(KeeperConfig{PassphraseFile: file, Source: &Source{Store: store}, Propose: commit}, KindFlags, nil, metrics{})
		noError(t, k.recordPassphraseFile(t.Context()))
		if err := k.mayUpload(&content{passphrase: []byte(passphrase)}); !errors.Is(err, want) {
			t.Errorf("%q: %v, want %v", passphrase, err, want)
		}
	}
	want("first", nil)
	enter(join.CARenew, "pin")
	want("too early", errExposedFile)
	enter(join.CADone, "pin")
	want("first", errExposedFile)
	want("too early", errExposedFile)
	want("second", nil)
	want("first", errExposedFile)
	enter(join.CADone, "next")
	want("second", errExposedFile)
	want("third", nil)
}
