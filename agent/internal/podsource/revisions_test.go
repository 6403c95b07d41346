package podsource

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

// TestRevisionLostInACrash: the machine has lost power before the file was on its disk.
func TestRevisionLostInACrash(t *testing.T) {
	path := filepath.Join(t.TempDir(), "revision")
	restored := strconv.FormatUint(120+1<<epochBits, 10)
	for _, left := range []string{"", "\x00\x00\x00\x00\x00\x00"} {
		for revision, want := range map[string]error{"1": nil, "120": nil, restored: ErrRestored} {
			if err := os.WriteFile(path, []byte(left), 0o600); err != nil {
				t.Fatal(err)
			}
			r, err := OpenRevisions(path)
			if err != nil {
				t.Fatalf("%q: %v", left, err)
			}
			if err := errors.Join(r.observe(revision, true), r.Save()); err != nil {
				t.Errorf("%q, then a list of revision %s: %v", left, revision, err)
			}
			if err := r.MayKill(); !errors.Is(err, want) {
				t.Errorf("%q, then a list of revision %s: error %v, want %v", left, revision, err, want)
			}
			if _, err := OpenRevisions(path); err != nil {
				t.Error(err)
			}
		}
	}
	for _, damaged := range []string{"12", "12 x", "12 3 4", "{}"} {
		if err := os.WriteFile(path, []byte(damaged), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := OpenRevisions(path); err == nil || !strings.Contains(err.Error(), "empty the file") {
			t.Errorf("%q: error %v, which does not say what to do", damaged, err)
		}
	}
}

func TestRevisionsOverRestarts(t *testing.T) {
	path := filepath.Join(t.TempDir(), "agent", "revision")
	open := func() *Revisions {
		r, err := OpenRevisions(path)
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	r := open()
	if err := errors.Join(r.observe("100", true), r.observe("120", false), r.observe("110", false), r.Save()); err != nil {
		t.Fatal(err)
	}
	again := open()
	if err := again.observe("119", true); !errors.Is(err, errStale) {
		t.Errorf("error %v, want errStale", err)
	}
	if err := errors.Join(again.observe("120", true), again.MayKill()); err != nil {
		t.Error(err)
	}
	// A restore: kills wait for an administrator, also over a restart.
	restored := strconv.FormatUint(120+1<<epochBits, 10)
	if err := errors.Join(again.observe(restored, true), again.Save()); err != nil {
		t.Fatal(err)
	}
	third := open()
	if err := third.MayKill(); !errors.Is(err, ErrRestored) {
		t.Errorf("error %v, want errEpoch", err)
	}
	third.Confirm(7) // of another restore
	if err := third.MayKill(); !errors.Is(err, ErrRestored) {
		t.Errorf("after confirming another epoch: %v, want ErrRestored", err)
	}
	third.Confirm(1)
	if err := third.MayKill(); err != nil {
		t.Error(err)
	}
	if err := third.observe("soon", true); err == nil || !strings.Contains(err.Error(), "is not a number") {
		t.Errorf("a version that is no number was taken: error %v", err)
	}
}

// The watch of the Node can deliver the confirmation before the watch of the pods has reached the restored cluster.
func TestConfirmationThatArrivesEarlyCounts(t *testing.T) {
	inEpoch := func(epoch uint64) string { return strconv.FormatUint(100+epoch<<epochBits, 10) }
	r := &Revisions{}
	if err := r.observe(inEpoch(0), true); err != nil {
		t.Fatal(err)
	}
	r.Confirm(2)
	for epoch, want := range []error{nil, ErrRestored, nil, ErrRestored} {
		if err := r.observe(inEpoch(uint64(epoch)), true); err != nil {
			t.Fatal(err)
		}
		if err := r.MayKill(); !errors.Is(err, want) {
			t.Errorf("epoch %d: error %v, want %v", epoch, err, want)
		}
	}
}
