package deploy

import (
	"reflect"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/imported"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volumebackup"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
)

func TestImagesGoOnlyToTheSuccessorsOfTheirHolders(t *testing.T) {
	images := []imported.Image{
		{Name: "again", Digest: "new", Nodes: []string{"a"}},
		{Name: "again", Digest: "old", SavedFrom: []string{"a"}},
		{Name: "foreign", Nodes: []string{"b"}, SavedFrom: []string{"b"}},
		{Name: "own", Digest: "of a", Nodes: []string{"a"}},
		{Name: "own", Digest: "of x", Nodes: []string{"x"}},
		{Name: "saved", SavedFrom: []string{"a", "b"}},
	}
	if got, want := imagesFor(images, "a", "x"), []imported.Image{images[0], images[5]}; !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v\nwant %+v", got, want)
	}
}

func TestOnlyItsDirectoryProvesAVolume(t *testing.T) {
	heir := &service{host: &host{hostname: "x"}, role: layout.Agent}
	x := newTransfer(nil)
	x.backups = map[string]volumebackup.Backup{"saved": {}, "dumped": {Dump: true}}
	x.failures["pv"] = 5 // of an earlier run
	for _, c := range []struct {
		claim, node string
		present     bool
		fill        volumebackup.Restore
		want        verdict
	}{
		{"saved", "x", true, volumebackup.Restore{}, proved},
		{"saved", "x", false, volumebackup.Restore{Done: true}, awaited},
		{"saved", "x", false, volumebackup.Restore{Error: "full", Failures: 6}, awaited},
		{"saved", "x", false, volumebackup.Restore{Error: "full", Failures: 7}, failed},
		{"saved", "a", true, volumebackup.Restore{}, lost},
		{"dumped", "x", false, volumebackup.Restore{}, lost},
		{"unsaved", "x", false, volumebackup.Restore{}, lost},
	} {
		v := localVolume{PersistentVolume: &corev1.PersistentVolume{}, old: "a", heir: heir, claim: c.claim}
		v.Name, v.Spec.NodeAffinity = "pv", resource.OnNode(c.node)
		if got := x.judgeVolume(v, c.present, c.fill); got.verdict != c.want {
			t.Errorf("%+v: %+v, want verdict %d", c, got, c.want)
		}
	}
}
