package deletedpods

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"
)

// TestDeletedPodOfAnEarlierRelease reads the record and the log file that a release's agent has kept.
// cluster/backup/testdata/README.md describes the data.
func TestDeletedPodOfAnEarlierRelease(t *testing.T) {
	const archive, dir = "../../../cluster/backup/testdata/42360354/agent-directory.tar.gz", "node/deleted-pods"
	f, root := newFixture(t), t.TempDir()
	f.must(exec.Command("tar", "-xzf", archive, "-C", root, dir).Run())
	f.now = time.Date(2027, 1, 9, 14, 20, 0, 0, time.UTC)
	f.cfg.Dir = filepath.Join(root, dir)
	f.restart()
	var got []string
	for uid, e := range f.deleted {
		if e.Name != "printer" {
			continue
		}
		pod, err := f.get(scope{namespace: "shop"}, uid)
		f.must(err)
		for _, run := range runs(pod) {
			got = append(got, fmt.Sprintf("%q, and a log file: %t", run.Output, e.LogBytes > 0))
		}
	}
	if want := []string{`"a dump\n", and a log file: true`}; !slices.Equal(got, want) {
		t.Errorf("the pod has the runs %q, want %q", got, want)
	}
}
