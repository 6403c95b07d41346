package disks

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/agent/host/diskspace"
	"github.com/shepherd-project/shepherd/agent/host/disktest"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

func TestEquallyFullDisksAreNotTheSame(t *testing.T) {
	a, b := disktest.Mount(t, "tmpfs", 1<<20), disktest.Mount(t, "tmpfs", 1<<20)
	if Same(a, b) || !Same(a, a+"/missing") {
		t.Errorf("two disks are the same: %t; a disk and its missing directory: %t", Same(a, b), Same(a, a+"/missing"))
	}
}

// remover removes a file for the first request.
type remover struct {
	Unowned
	path string
}

func (r remover) Ask(ctx context.Context, dir string, request diskspace.Request) error {
	if err := os.RemoveAll(r.path); err != nil {
		return err
	}
	return r.Unowned.Ask(ctx, dir, request)
}

func TestAnotherProgramAsksTheAgent(t *testing.T) {
	dir := filepath.Join(disktest.Mount(t, "tmpfs", 8<<20), strings.Repeat("long", 40))
	kept := filepath.Join(dir, "kept")
	disktest.Must(t, os.Mkdir(dir, 0o700), os.WriteFile(kept, make([]byte, 6<<20), 0o600))
	ask := func(bytes int64) error {
		return Remote{}.Ask(t.Context(), dir, diskspace.Request{Purpose: diskspace.Image, Size: tree.Usage{Bytes: bytes}})
	}
	if err := ask(4 << 20); !IsRefusal(err) {
		t.Fatalf("without an agent: %v, want a refusal", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	ended := make(chan error)
	go func() { ended <- Serve(ctx, dir, remover{path: kept}) }()
	testenv.Eventually(t, "the agent makes room", func() error { return ask(4 << 20) })
	if err := ask(9 << 20); !IsRefusal(err) || !strings.Contains(err.Error(), "has 8.0 MiB free") {
		t.Errorf("too much: %v, want the agent's refusal", err)
	}
	cancel()
	disktest.Must(t, <-ended)
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("left: %v, %v", left, err)
	}
}
