package imagesend

import (
	"fmt"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/api/wire/imported"
)

func TestChooseNodesByCPU(t *testing.T) {
	for _, c := range []struct{ image, nodes, want string }{
		{"arm64", "amd64 amd64", "is built for arm64, and cannot run on nodes with an amd64 CPU: build it with `--platform linux/amd64`"},
		{"s390x", "arm64 amd64", "--platform linux/amd64,linux/arm64"},
		{"arm64", "amd64 arm64", "[{1 arm64 }] Warning: node 0 gets no image, because it has an amd64 CPU"},
		{"386", "amd64", "[{0 amd64 }]"},
		{"", "amd64 arm64", "[{0 amd64 } {1 arm64 }]"},
	} {
		images := []imported.Content{{Names: []string{"web:1"}, Architecture: c.image}}
		var nodes []imported.Target
		for i, cpu := range strings.Fields(c.nodes) {
			nodes = append(nodes, imported.Target{Node: fmt.Sprint(i), Architecture: cpu})
		}
		var warnings strings.Builder
		chosen, err := Platforms{"amd64": images, "arm64": images}.Choose(nodes, &warnings)
		if got := fmt.Sprint(chosen, " ", &warnings, err); !strings.Contains(got, c.want) {
			t.Errorf("an image for %q on %s: %s, want %s", c.image, c.nodes, got, c.want)
		}
	}
}
