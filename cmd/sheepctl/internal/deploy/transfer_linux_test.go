package deploy

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/imported"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volumebackup"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/scripts/testenv"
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

func TestCopyScriptsNoticeEveryDifference(t *testing.T) {
	testenv.Program(t, "tar")
	run := func(stdin []byte, script string, args ...string) []byte {
		t.Helper()
		cmd := exec.Command("sh", append([]string{"-ec", script, "sh"}, args...)...)
		cmd.Stdin, cmd.Stderr = bytes.NewReader(stdin), os.Stderr
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("%s: %v", script, err)
		}
		return out
	}
	from, to := t.TempDir(), filepath.Join(t.TempDir(), "local volumes")
	run(nil, `cd "$1"; mkdir -m 2750 v; cd v; mkdir empty; echo one >-a; ln -- -a hard; echo two >'new
line'; ln -s /nowhere link; mkfifo pipe; truncate -s 1M sparse`, from)
	archive, original := run(nil, packScript, from, "v"), run(nil, digestScript, from, "v", "0")
	for _, change := range []string{"echo One >-a", "rmdir empty", "chmod 700 .", "ln -sfn /other link", "touch .extra", ""} {
		run(archive, unpackScript, to, "partial")
		run(nil, `cd "$1/partial"; `+change, to)
		if same := bytes.Equal(run(nil, digestScript, to, "partial", "1"), original); same != (change == "") {
			t.Errorf("after %q, the digests are equal: %v", change, same)
		}
	}
	run(nil, `mkdir "$1/v"; echo earlier >"$1/v/file"`, to)
	run(nil, switchScript, to, "partial", "v")
	if got := string(run(nil, `cd "$1"; cat v/hard v.set-aside-*/file`, to)); got != "one\nearlier\n" {
		t.Errorf("after the switch: %q, want the copy and the earlier data", got)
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
