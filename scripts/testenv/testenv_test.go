package testenv

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

func TestPoll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		notReady := errors.New("not ready")
		calls := 0
		err := Poll(time.Minute, func(context.Context) error {
			calls++
			if calls < 3 {
				return notReady
			}
			return nil
		})
		if err != nil || calls != 3 {
			t.Errorf("got %v after %d calls, want success after 3", err, calls)
		}

		calls = 0
		err = Poll(time.Minute, func(ctx context.Context) error {
			calls++
			if calls == 1 {
				return notReady
			}
			<-ctx.Done()
			return ctx.Err()
		})
		if !errors.Is(err, notReady) {
			t.Errorf("got %v, want the reason of the last complete check", err)
		}
	})
}

// skipRecorder notes a skip, and lets the test continue.
type skipRecorder struct {
	testing.TB
	reason string
}

func (s *skipRecorder) Skipf(format string, args ...any) { s.reason = fmt.Sprintf(format, args...) }

func TestProgramPrefersTheFetchedOne(t *testing.T) {
	cache, bin := t.TempDir(), t.TempDir()
	t.Setenv("XDG_CACHE_HOME", cache)
	t.Setenv("PATH", bin)
	t.Setenv(linkRoot, t.TempDir())
	missing := &skipRecorder{TB: t}
	Program(missing, "tool")
	if want := "needs the program tool: install it, or run `scripts/setup all`"; missing.reason != want {
		t.Errorf("skipped with %q, want %q", missing.reason, want)
	}
	for _, want := range []string{filepath.Join(bin, "tool"), filepath.Join(cache, "shepherd", "tool")} {
		if err := errors.Join(os.MkdirAll(filepath.Dir(want), 0o700), os.WriteFile(want, nil, 0o700)); err != nil {
			t.Fatal(err)
		}
		if got := Program(&skipRecorder{TB: t}, "tool"); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
