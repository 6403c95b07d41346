package check

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// Messages refer to the manual as in: see "Lost writes" in repair.md.
func TestPrintedLinksWork(t *testing.T) {
	reference := regexp.MustCompile(`see \\?"([^"\\]+)\\?" in ([\w/-]+\.md)`)
	found := 0
	for file, source := range productSources(t) {
		for _, m := range reference.FindAllStringSubmatch(messages(source), -1) {
			found++
			heading, page := m[1], m[2]
			text := prose(t, filepath.Join("..", "..", "..", "cmd", "docs", page))
			anchor := strings.ReplaceAll(strings.ToLower(heading), " ", "-")
			if !slices.Contains(anchors(text), anchor) {
				t.Errorf("%s refers to %q in %s, which has no such heading", file, heading, page)
			}
		}
	}
	if found == 0 {
		t.Error("found no message that refers to the manual")
	}
}
