package nsrestore

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire/imported"
)

func TestPlanOfImages(t *testing.T) {
	const web, tool = "cluster.local/shop/web", "docker.io/library/tool:1"
	item := func(tag string) imported.Item {
		return imported.Item{Repository: web, Tag: tag, Digest: "sha256:" + tag}
	}
	onNode := func(name string) imported.Image {
		return imported.Image{Name: name, Architecture: "amd64", Nodes: []string{"a"}}
	}
	inBackup := func(name string) imported.Image {
		return imported.Image{Name: name, Architecture: "amd64", Saved: hour(1), SavedFrom: []string{"gone"}}
	}
	used, old := item("2").Build().String(), item("1").Build().String()
	moved := item("2")
	moved.Digest = item("1").Digest
	type images = []imported.Image
	for name, c := range map[string]struct {
		only                []string
		catalog             []imported.Item
		images              images
		recorded, overwrite bool
		want                string
	}{
		"the nodes have them": {images: images{onNode(old), onNode(used)}, want: "web:1: the nodes still have it; web:2: the nodes still have it"},
		"--only":              {only: []string{"deployment/web"}, images: images{onNode(old), onNode(used)}, want: "web:2: the nodes still have it"},
		"--only a Secret":     {only: []string{"secret/key"}, images: images{onNode(used)}},
		"collected":           {images: images{inBackup(used)}, want: "web:2: from the backup, onto node a"},
		"lost":                {want: "web:2: NOT RESTORED: no node that responds has it, and it is in no backup: import it again"},
		"nothing is missing":  {catalog: []imported.Item{item("1"), item("2")}, images: images{onNode(old), onNode(used)}},
		"a tag has moved":     {catalog: []imported.Item{item("1"), moved}, images: images{onNode(old), inBackup(used)}},
		"--overwrite": {
			overwrite: true, catalog: []imported.Item{item("1"), moved}, images: images{onNode(old), inBackup(used)},
			want: "web:2: from the backup, onto node a",
		},
		"an administrator's import": {
			recorded: true, catalog: []imported.Item{item("2")}, images: images{onNode(used), inBackup(tool)},
			want: "tool:1: from the backup, onto node a",
		},
		"one that has gone back to its registry": {catalog: []imported.Item{item("2")}, images: images{onNode(used), inBackup(tool)}},
	} {
		t.Run(name, func(t *testing.T) {
			p := plannerFor(t, []string{"Secret key", "Deployment.apps web spec: {containers: [{image: '" + web + ":2'}, {image: 'tool:1'}]}"}, nil)
			p.saved.images.Items = []imported.Item{item("1"), item("2")}
			p.saved.narrow(c.only)
			p.overwrite = c.overwrite
			node := corev1.Node{Name: "a"}
			node.Status.NodeInfo.Architecture = "amd64"
			node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
			now := imageFacts{catalog: imported.Catalog{Items: c.catalog}, list: imported.List{Images: c.images}, nodes: []corev1.Node{node}}
			if c.recorded {
				now.recorded = map[string]string{tool: "sha256:tool"}
			}
			var got []string
			for _, s := range p.planImages(now) {
				_, text := s.describe()
				_, line, _ := strings.Cut(text, "image/")
				got = append(got, strings.TrimPrefix(line, "cluster.local/shop/"))
			}
			if strings.Join(got, "; ") != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}
