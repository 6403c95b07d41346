package storage

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/go-hclog"
)

// TestStorageSaysWhyItCannotBeOpened: each reason is told with what to do.
func TestStorageSaysWhyItCannotBeOpened(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) { // the wait for the lock is simulated
		cfg := Config{DataDir: filepath.Join(t.TempDir(), "data"), SnapshotsKept: 2}
		if has, err := HasState(cfg.DataDir); has || err != nil {
			t.Fatal(has, err)
		}
		s, err := Open(&cfg, "s1-00000001", hclog.NewNullLogger())
		if err != nil {
			t.Fatal(err)
		}
		if has, err := HasState(cfg.DataDir); !has || err != nil {
			t.Fatal(has, err)
		}
		if _, err = Open(&cfg, "s1-00000001", hclog.NewNullLogger()); err == nil || !strings.Contains(err.Error(), "locked by another process") {
			t.Errorf("a locked file: %v", err)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		if _, err = Open(&cfg, "s1-00000002", hclog.NewNullLogger()); !errors.Is(err, ErrForeignData) {
			t.Errorf("another server's directory: %v", err)
		}
		if err := os.WriteFile(filepath.Join(cfg.DataDir, LogFile), []byte(strings.Repeat("not a log ", 4096)), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err = Open(&cfg, "s1-00000001", hclog.NewNullLogger()); err == nil || !strings.Contains(err.Error(), "corrupt") {
			t.Errorf("a damaged file: %v", err)
		}
	})
	for cause, want := range map[error]string{
		syscall.ENOSPC: "no space", syscall.EROFS: "read-only", fs.ErrPermission: "belongs to user", errors.New("odd"): "odd",
	} {
		err := Explain("open", "/nonexistent/raft.db", &fs.PathError{Op: "open", Path: "x", Err: cause})
		if !strings.Contains(err.Error(), want) || !errors.Is(err, cause) {
			t.Errorf("%v: %v", cause, err)
		}
	}
}
