package logspace

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

func TestReserveIsInvisibleInTheFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "raft.db")
	var disk unix.Statfs_t
	if err := errors.Join(os.WriteFile(path, []byte("entry"), 0o600), unix.Statfs(path, &disk)); err != nil {
		t.Fatal(err)
	}
	err := TopUp(path)
	if errors.Is(err, unix.EOPNOTSUPP) || disk.Type == unix.TMPFS_MAGIC || int64(disk.Bavail)*disk.Bsize < diskShare*maxReserve {
		t.Skip("needs a file system with fallocate and free space")
	}
	var file unix.Stat_t
	text, readErr := os.ReadFile(path)
	if err := errors.Join(err, readErr, unix.Stat(path, &file)); err != nil || string(text) != "entry" || file.Blocks*512 < maxReserve {
		t.Errorf("the file has %.20q in %d blocks: %v", text, file.Blocks, err)
	}
}
