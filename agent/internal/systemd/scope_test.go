package systemd

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shepherd-project/shepherd/agent/runtime/cgroup"
)

// stoppingScope returns a scope that systemd is stopping for as long as its directory exists.
// Two scripts stand for systemd, so that the test can run in simulated time.
func stoppingScope(t *testing.T) *Scope {
	dir, programs := t.TempDir(), t.TempDir()
	t.Setenv("SCOPE", dir)
	t.Setenv("PATH", programs+":"+os.Getenv("PATH"))
	for path, text := range map[string]string{
		filepath.Join(dir, "cgroup.events"):    "populated 1\n",
		filepath.Join(programs, "systemctl"):   "#!/bin/sh\necho deactivating\n",
		filepath.Join(programs, "systemd-run"): "#!/bin/sh\nmkdir \"$SCOPE\" && cd \"$SCOPE\" && : >cgroup.procs && echo populated 1 >cgroup.events\n",
	} {
		if err := os.WriteFile(path, []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	return &Scope{group: cgroup.Group{Unified: dir}}
}

func TestScopeStartsAsSoonAsASlowStopEnds(t *testing.T) {
	s := stoppingScope(t)
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		for range 3 {
			if err := s.Ensure(); !errors.Is(err, ErrStopping) {
				t.Fatalf("Ensure during the stop = %v, want %v", err, ErrStopping)
			}
		}
		if waited := time.Since(start); waited != callTimeout {
			t.Errorf("three calls waited %v of simulated time, want one timeout of %v", waited, callTimeout)
		}
		if err := os.RemoveAll(s.group.Unified); err != nil {
			t.Fatal(err)
		}
		if err := s.Ensure(); err != nil {
			t.Fatalf("Ensure after the stop: %v", err)
		}
		if !populated(s.group) {
			t.Error("no new scope was started")
		}
	})
}
