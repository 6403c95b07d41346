package check

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// releasedLinks are the pages and headings below cmd/docs that a release names outside its manual.
// A released program cannot be corrected, so add to this list, and never remove from it. To find
// the links of a release, run `git grep '\.md' COMMIT -- ':!*.md' ':!*_test.go'`.
var releasedLinks = []string{
	// Servers and sheepctl print these, with the heading in quotes.
	"repair.md#a-server-that-waits",
	"repair.md#diverged-state",
	"repair.md#lost-writes",

	// alerts.yaml and kube-prometheus.yaml name this page, and operators keep copies of both files.
	"monitoring.md",

	// The servers' table of Ingress annotations has these.
	"ingress.md#https",
	"ingress.md#what-the-proxy-does-with-a-request",
	"ingress.md#which-route-gets-a-request",

	// The comparisons with Kubernetes and containerd have these in their lists of differences.
	"pods.md#apparmor",
	"pods.md#fsgroup",
	"pods.md#seccomp-profiles",
	"rollouts.md#statefulsets",

	// `scripts/bench help` prints this page.
	"benchmarks.md",

	// Packages link the pages that they no longer have to the index.
	"README.md",
}

func TestReleasedLinksStillWork(t *testing.T) {
	for _, link := range releasedLinks {
		t.Run(link, func(t *testing.T) {
			page, anchor, hasAnchor := strings.Cut(link, "#")
			text := prose(t, filepath.Join("..", "..", "..", "cmd", "docs", page))
			if hasAnchor && !slices.Contains(anchors(text), anchor) {
				t.Errorf("%s has no heading #%s, to which a release refers; keep that heading", page, anchor)
			}
		})
	}
}
