package restore

import (
	"slices"
	"testing"

	"github.com/shepherd-project/shepherd/api/imported"
)

func TestSilentNodeIsNoMissingImage(t *testing.T) {
	const ofBackups, reworded, released = "the bucket does not respond", "node c gave no list", "the images of node c are unknown"
	for name, list := range map[string]imported.List{
		"typed":    {Problems: []string{reworded, ofBackups}, NodeProblems: []string{reworded}},
		"released": {Problems: []string{released, ofBackups}},
	} {
		if got := problemsOfBackups(list); !slices.Equal(got, []string{ofBackups}) {
			t.Errorf("%s: got %q, want only %q", name, got, ofBackups)
		}
	}
}
