package network

import (
	"encoding/json"
	"net/netip"
	"os"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

// TestLostNodeOfAnEarlierRelease reads a release's awaited clients and epochs.
// cluster/backup/testdata/README.md describes the data.
func TestLostNodeOfAnEarlierRelease(t *testing.T) {
	for _, commit := range []string{"61c4a640", "73b41a87", "42360354"} {
		fixtures := "../../cluster/backup/testdata/" + commit
		text, err := os.ReadFile(fixtures + "/lost-node.json")
		if err != nil {
			t.Fatal(err)
		}
		var node corev1.Node
		if err := json.Unmarshal(text, &node); err != nil {
			t.Fatal(err)
		}
		route := NodeRoute{PodCIDR: netip.MustParsePrefix(node.Spec.PodCIDR), Lost: true}
		route.AwaitedClients = node.Annotations["shepherd.io/awaited-clients"]
		givenUp := route.givenUp()
		for client, want := range map[string]bool{"10.42.1.2": false, "10.42.1.3": false, "10.42.1.4": true} {
			if got := givenUp(netip.MustParseAddr(client)); got != want {
				t.Errorf("%s: the client %s is given up: %t", commit, client, got)
			}
		}

		s := &stack{ipam: &ipam{dir: fixtures}}
		epochs, err := s.readEpochs()
		if err != nil || len(epochs) != 1 || epochs[route.PodCIDR] == "" {
			t.Errorf("%s: the epochs are %v: %v", commit, epochs, err)
		}
	}
}
