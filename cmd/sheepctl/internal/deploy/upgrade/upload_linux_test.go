package upgrade

import (
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/deploytest"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/session"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

// uploadRelease uploads programs of a version to a server with v1.0.0, and to its workers.
func uploadRelease(t *testing.T, version string, workers int) (took time.Duration, uploaded int, err error) {
	from := t.TempDir()
	for _, name := range layout.Programs {
		if err := os.Symlink("/bin/sh", filepath.Join(from, name)); err != nil { // it is only read
			t.Fatal(err)
		}
	}
	executor := remote.Server{}
	remote.Handle(executor, remote.MakeStage, func(*remote.Call, string) (remote.None, error) { return remote.None{}, nil })
	remote.Handle(executor, remote.Reuse, func(*remote.Call, remote.Equal) (bool, error) { return true, nil })
	remote.Handle(executor, remote.Run, func(call *remote.Call, _ remote.Program) (remote.None, error) {
		_, err := io.WriteString(call.Output, "shepherd "+version)
		return remote.None{}, err
	})
	synctest.Test(t, func(t *testing.T) {
		hosts := deploytest.Distant(t, "s:S"+strings.Repeat(" w:A", workers), from, executor)
		for _, h := range hosts {
			h.Arch = runtime.GOARCH
		}
		u := &upgrade{Connection: &session.Connection{Hosts: hosts}, installed: []string{"v1.0.0"}, leaderless: true}
		u.pending = hosts.Services(machine.Listed)
		began := time.Now()
		err = u.upload(t.Context())
		took = time.Since(began)
		for _, h := range hosts {
			if h.Stage != "" {
				uploaded++
			}
		}
	})
	return took, uploaded, err
}

func TestUploadsAreParallel(t *testing.T) {
	alone, _, errAlone := uploadRelease(t, "v1.1.0", 0)
	took, uploaded, err := uploadRelease(t, "v1.1.0", 7)
	if errAlone != nil || err != nil || uploaded != 8 || took != alone {
		t.Errorf("%d uploads take %v (%v), and one takes %v (%v)", uploaded, took, err, alone, errAlone)
	}
}

func TestRefusedReleaseEndsTheUploads(t *testing.T) {
	for version, reason := range map[string]string{"v0.99.0": "is older than", "v0.1.0": "installs only"} {
		_, uploaded, err := uploadRelease(t, version, countedAgents)
		if err == nil || strings.Count(err.Error(), reason) != 1 {
			t.Errorf("%s: the error is %v, want %q once", version, err, reason)
		}
		if uploaded > 16 { // those beside the first, and those that begin as it ends
			t.Errorf("%s: %d machines have got the release", version, uploaded)
		}
	}
}
