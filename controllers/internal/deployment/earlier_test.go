package deployment

import (
	"encoding/json"
	"os"
	"slices"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
)

// TestProgressOfAnEarlierRelease reads how far a release's stuck rollout has come.
// cluster/backup/testdata/README.md describes the data.
func TestProgressOfAnEarlierRelease(t *testing.T) {
	for _, commit := range []string{"61c4a640", "73b41a87", "42360354"} {
		text, err := os.ReadFile("../../../cluster/backup/testdata/" + commit + "/stuck-replicasets.json")
		if err != nil {
			t.Fatal(err)
		}
		var sets appsv1.ReplicaSetList
		if err := json.Unmarshal(text, &sets); err != nil {
			t.Fatal(err)
		}
		var got []furthest
		for _, set := range sets.Items {
			if progress, known := furthestOf(&set); known {
				got = append(got, progress)
			}
		}
		if want := []furthest{{updated: 1, old: 1}}; !slices.Equal(got, want) {
			t.Errorf("%s: got %+v, want %+v", commit, got, want)
		}
	}
}
