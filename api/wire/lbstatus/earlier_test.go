package lbstatus

import (
	"encoding/json"
	"net/netip"
	"os"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

// TestConflictOfAnEarlierRelease reads a release's report that another machine has the VIP.
// cluster/backup/testdata/README.md describes the data.
func TestConflictOfAnEarlierRelease(t *testing.T) {
	for commit, mac := range map[string]string{"73b41a87": "aa:d4:21:4c:40:cd", "42360354": "56:7d:4a:7e:88:16"} {
		text, err := os.ReadFile("../../../cluster/backup/testdata/" + commit + "/conflict-node.json")
		if err != nil {
			t.Fatal(err)
		}
		var node corev1.Node
		if err := json.Unmarshal(text, &node); err != nil {
			t.Fatal(err)
		}
		verdict := VIPsOf([]*corev1.Node{&node}).Judge(netip.MustParseAddr("10.99.0.50"), "node")
		if verdict.State != VIPConflict || !strings.Contains(verdict.Message, mac) {
			t.Errorf("%s: the verdict is %+v", commit, verdict)
		}
	}
}
