package upstream

import (
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
)

// TestServerListOfAnEarlierRelease reads the servers and the VIP that a release's agent has stored.
// cluster/backup/testdata/README.md describes the data.
func TestServerListOfAnEarlierRelease(t *testing.T) {
	const file = "node/agent/upstream.json"
	for commit, vip := range map[string]string{"61c4a640": "", "73b41a87": "10.99.0.50:19876", "42360354": "10.99.0.50:19876"} {
		root := t.TempDir()
		archive := "../../cluster/backup/testdata/" + commit + "/agent-directory.tar.gz"
		if out, err := exec.Command("tar", "-xzf", archive, "-C", root, file).CombinedOutput(); err != nil {
			t.Fatalf("unpack %s: %v: %s", archive, err, out)
		}
		stored, err := readServers(filepath.Join(root, file))
		if err != nil || !slices.Equal(stored.Servers, []string{"10.99.0.1:19876"}) || stored.VIP != vip {
			t.Errorf("%s has stored %+v: %v", commit, stored, err)
		}
	}
}
