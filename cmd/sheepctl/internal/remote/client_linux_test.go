package remote

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// A machine that boots can take longer for a login than a call may wait.
func TestLoginOutlastsItsCall(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "ssh"), []byte("#!/bin/sh\nexec cat 3>&1 >/dev/null\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir+string(os.PathListSeparator)+os.Getenv("PATH"))
	m := Machine{Pool: &Pool{}, Address: "slow", RunID: "run", SSH: SSH{Host: "slow"}}
	defer m.Pool.Close()

	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	_, err := Read.Do(ctx, m, "/file", nil, func(io.Reader) error { return nil })
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("the call returned %v", err)
	}
	if !m.Pool.IsStarting(m.Address) {
		t.Error("the login has ended with its call")
	}
	m.Pool.End(m.Address)
	if m.Pool.IsStarting(m.Address) {
		t.Error("the login goes on after its end")
	}
}
