package volume

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/volumemove"
)

// TestMovesOfAnEarlierRelease reads the records and marks that a release's moves have left on their sources.
// cluster/backup/testdata/README.md describes them.
func TestMovesOfAnEarlierRelease(t *testing.T) {
	want := []string{
		"v-kept-0 from node to other: Done, original true, marked true",
		"v-returned-0 from node to other: Done, original true, marked true",
		"v-returned-0 from other to node: Done, original true, marked true",
		"v-waiting-0 from node to other: Copying, original false, marked false",
	}
	for _, commit := range []string{"9d53dcef"} {
		fixtures, root := "../../cluster/backup/testdata/"+commit, t.TempDir()
		for _, archive := range []string{"/agent-directory.tar.gz", "/other-directory.tar.gz"} {
			unpack := exec.Command("tar", "-xzf", fixtures+archive, "-C", root, "--wildcards", "*/local-volumes/*")
			unpack.Stderr = t.Output()
			allSucceed(t, unpack.Run())
		}
		var volumes corev1.PersistentVolumeList
		text, err := os.ReadFile(fixtures + "/volumes.json")
		allSucceed(t, err, json.Unmarshal(text, &volumes))
		var got []string
		for _, v := range volumes.Items {
			if move := volumemove.Of(&v); move != nil && move.Volumes[0].Source == v.Name {
				got = append(got, describeSource(t, filepath.Join(root, move.From, "local-volumes"), &v, move))
			}
		}
		slices.Sort(got)
		if !slices.Equal(got, want) {
			t.Errorf("%s has the moves\n%q\nwant\n%q", commit, got, want)
		}
	}
}

// describeSource also requires that a mark agrees with the move's record.
func describeSource(t *testing.T, localDir string, v *corev1.PersistentVolume, move *volumemove.Move) string {
	mark, err := readMovedMark(localDir, v.Name)
	allSucceed(t, err)
	pair := move.Volumes[0]
	if mark != nil && (mark.move != move.ID || mark.node != move.To || mark.volume != pair.Target) {
		t.Errorf("the mark %+v is not that of the move %s", mark, move)
	}
	return fmt.Sprintf("%s from %s to %s: %s, original %t, marked %t",
		pair.Claim, move.From, move.To, move.Phase, volumemove.IsOriginal(v), mark != nil)
}
