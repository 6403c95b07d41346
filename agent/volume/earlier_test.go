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
	for _, commit := range []string{"9d53dcef", "61c4a640"} {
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

// TestLabelsOfAnEarlierRelease reads which claim each moved directory has served, and where that claim has gone.
func TestLabelsOfAnEarlierRelease(t *testing.T) {
	root := t.TempDir()
	archive := "../../cluster/backup/testdata/61c4a640/agent-directory.tar.gz"
	allSucceed(t, exec.Command("tar", "-xzf", archive, "-C", root, "--wildcards", "*/local-volumes/*").Run())
	labels, err := filepath.Glob(filepath.Join(root, "node/local-volumes", volumemove.LabelDir, "*"))
	allSucceed(t, err)
	var got []string
	for _, file := range labels {
		text, err := os.ReadFile(file)
		allSucceed(t, err)
		label := volumemove.ParseLabel(string(text))
		if len(label.UIDs) != 1 {
			t.Errorf("the label %s was read as %+v", text, label)
		}
		if label.Left != nil {
			got = append(got, label.Claim+" went to "+label.Left.To.Node)
		}
	}
	slices.Sort(got)
	want := []string{"shop/v-erased-0 went to other", "shop/v-kept-0 went to other", "shop/v-returned-0 went to other"}
	if !slices.Equal(got, want) {
		t.Errorf("the labels say\n%q\nwant\n%q", got, want)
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
