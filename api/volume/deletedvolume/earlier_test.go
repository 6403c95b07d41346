package deletedvolume

import (
	"encoding/json"
	"os"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// TestDeletedVolumeOfAnEarlierRelease reads which volumes a release has kept, and since when.
// cluster/backup/testdata/README.md describes the data.
func TestDeletedVolumeOfAnEarlierRelease(t *testing.T) {
	text, err := os.ReadFile("../../../cluster/backup/testdata/42360354/volumes.json")
	if err != nil {
		t.Fatal(err)
	}
	var volumes corev1.PersistentVolumeList
	if err := json.Unmarshal(text, &volumes); err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, v := range volumes.Items {
		if Is(&v) {
			got = append(got, v.Spec.ClaimRef.Name+" since "+Since(&v).UTC().Format(time.DateTime))
		}
	}
	if want := []string{"reused since 2027-01-09 14:11:11"}; !slices.Equal(got, want) {
		t.Errorf("the kept volumes are %q, want %q", got, want)
	}
}
