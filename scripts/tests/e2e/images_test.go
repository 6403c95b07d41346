package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestImportThroughTheAPI sends an image from the desk, which has no access to the workers' disks.
func TestImportThroughTheAPI(t *testing.T) {
	p := sharedCluster(t).sheepctl(t)
	program := filepath.Join(binDir, "sent")
	if err := os.Link(filepath.Join(binDir, "webapp"), program); err != nil {
		t.Fatal(err)
	}
	defer os.Remove(program)
	archive, err := pack(program, "e2e/sent:1")
	if err != nil {
		t.Fatal(err)
	}
	data, err := os.ReadFile(archive)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		stdin, args, want string
		imported, code    int
	}{
		{string(data[:len(data)/2]), "--all-nodes -", "w2: failed: bad image archive", 0, 1},
		{"", "--nodes w1 --as nobody " + archive, "nodes/images", 0, 1},
		{"", "-l no=match " + archive, "no node is selected", 0, 1},
		{string(data), "--nodes w1,none -", "--nodes none", 1, 1},
		{"", "-l kubernetes.io/hostname=w1 " + archive, "w1: imported docker.io/e2e/sent:1", 1, 0},
		{"", "--all-nodes " + archive, "w2: imported docker.io/e2e/sent:1", 2, 0},
	} {
		out, code := p.try(t, c.stdin, strings.Fields("image import "+c.args)...)
		if code != c.code || !strings.Contains(out, c.want) || strings.Count(out, ": imported") != c.imported {
			t.Errorf("%s: exit code %d\n%s", c.args, code, out)
		}
	}
	p.afterwards(t, "delete", "pod", "sent", "--ignore-not-found", "--now", "--timeout=300s")
	p.run(t, "run", "sent", "--image=e2e/sent:1", "--image-pull-policy=Never", `--overrides={"spec":{"nodeName":"w2"}}`)
	p.run(t, "wait", "--for=condition=Ready", "pod/sent", "--timeout=300s")
}
