package volume

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/volume/volumemove"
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
	for _, commit := range []string{"9d53dcef", "61c4a640", "73b41a87", "42360354"} {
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

// earlierLabels returns the labels on the first node of a release's fixtures.
func earlierLabels(t *testing.T, commit string) (labels []volumemove.Directory) {
	root := t.TempDir()
	archive := "../../cluster/backup/testdata/" + commit + "/agent-directory.tar.gz"
	allSucceed(t, exec.Command("tar", "-xzf", archive, "-C", root, "--wildcards", "*/local-volumes/*").Run())
	files, err := filepath.Glob(filepath.Join(root, "node/local-volumes", volumemove.LabelDir, "*"))
	allSucceed(t, err)
	for _, file := range files {
		text, err := os.ReadFile(file)
		allSucceed(t, err)
		label := volumemove.ParseLabel(string(text))
		if len(label.UIDs) != 1 {
			t.Errorf("the label %s was read as %+v", text, label)
		}
		labels = append(labels, label)
	}
	return labels
}

// TestLabelsOfAnEarlierRelease reads which claim each moved directory has served, and where that claim has gone.
func TestLabelsOfAnEarlierRelease(t *testing.T) {
	for _, commit := range []string{"61c4a640", "73b41a87", "42360354"} {
		var got []string
		for _, label := range earlierLabels(t, commit) {
			if label.Left != nil {
				got = append(got, label.Claim+" went to "+label.Left.To.Node)
			}
		}
		slices.Sort(got)
		want := []string{"shop/v-erased-0 went to other", "shop/v-kept-0 went to other", "shop/v-returned-0 went to other"}
		if !slices.Equal(got, want) {
			t.Errorf("the labels of %s say\n%q\nwant\n%q", commit, got, want)
		}
	}
}

// TestOriginsOfAnEarlierRelease reads how a directory has got its data, and when pods have used it.
func TestOriginsOfAnEarlierRelease(t *testing.T) {
	for commit, want := range map[string][]string{
		"73b41a87": {
			"shop/filled has the state of 14:11:20, from the backup 9924321f",
			"shop/v-returned-0 has the state of 14:12:58, after node, after other, used until 14:14:00",
		},
		"42360354": {
			"shop/filled has the state of 14:12:14, from the backup 7e3c338f",
			"shop/v-returned-0 has the state of 14:14:11, after node, after other, used until 14:15:21",
		},
	} {
		if got := describeOrigins(earlierLabels(t, commit)); !slices.Equal(got, want) {
			t.Errorf("the labels of %s say\n%q\nwant\n%q", commit, got, want)
		}
	}
}

func describeOrigins(labels []volumemove.Directory) (got []string) {
	for _, label := range labels {
		if label.Origin.Filled.IsZero() {
			continue
		}
		line := fmt.Sprintf("%s has the state of %s", label.Claim, label.Origin.State.Format(time.TimeOnly))
		if label.Origin.Snapshot != "" {
			line += ", from the backup " + label.Origin.Snapshot[:8]
		}
		for _, earlier := range label.Origin.After {
			line += ", after " + earlier.Node
		}
		for _, use := range label.Uses {
			line += ", used until " + use.To.Format(time.TimeOnly)
		}
		got = append(got, line)
	}
	slices.Sort(got)
	return got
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
