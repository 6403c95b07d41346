package check

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// manualPages returns the paths of the manual's pages below cmd/docs.
func manualPages(t *testing.T) (pages []string) {
	t.Helper()
	for _, pattern := range []string{"*.md", "how-to/*.md"} {
		found, err := fs.Glob(os.DirFS("../../../cmd/docs"), pattern)
		if err != nil || len(found) == 0 {
			t.Fatalf("the manual has no %s: %v", pattern, err)
		}
		pages = append(pages, found...)
	}
	return pages
}

// A test in scripts/tests/lifecycle runs the commands of the tutorial and of each how-to page:
// either the whole page, or each of its sections that has commands.
func TestHowToPagesAreRun(t *testing.T) {
	tests := whatTestsRun(t)
	for _, page := range manualPages(t) {
		mustRun := page == "tutorial.md" || strings.HasPrefix(page, "how-to/")
		if !mustRun || strings.Contains(tests, `.follow("`+page+`"`) {
			continue
		}
		if !strings.Contains(tests, `.follow("`+page+"#") {
			t.Errorf("no test runs %s: call s.follow(%[1]q) in scripts/tests/lifecycle", page)
			continue
		}
		for section := range strings.SplitSeq(manualPage(t, page), "\n## ") {
			heading, text, _ := strings.Cut(section, "\n")
			if strings.Contains(text, "```") && !strings.Contains(tests, "#"+heading+`"`) {
				t.Errorf("no test runs the section %q of %s: call s.follow(%q)", heading, page, page+"#"+heading)
			}
		}
	}
}

// The manual's index lists every page, and every link between documents leads to a
// file and a heading that exist.
func TestDocumentsAreLinked(t *testing.T) {
	root := filepath.Join("..", "..", "..")
	var pages []string
	for _, page := range manualPages(t) {
		if link := "(" + page + ")"; page != "README.md" && !strings.Contains(manualPage(t, "README.md"), link) {
			t.Errorf("cmd/docs/README.md has no link %s", link)
		}
		pages = append(pages, filepath.Join(root, "cmd", "docs", page))
	}
	pages = append(pages, filepath.Join(root, "README.md"))
	for folder := range designPages(t) {
		pages = append(pages, filepath.Join(root, folder, "README.md"))
	}
	link := regexp.MustCompile(`\]\(([^):#\s]*)(?:#([^)]+))?\)`)
	for _, page := range pages {
		for _, m := range link.FindAllStringSubmatch(prose(t, page), -1) {
			target := page
			if m[1] != "" {
				target = filepath.Join(filepath.Dir(page), m[1])
			}
			if _, err := os.Stat(target); err != nil {
				t.Errorf("%s: %v", page, err)
			} else if m[2] != "" && !slices.Contains(anchors(prose(t, target)), m[2]) {
				t.Errorf("%s: %s has no heading #%s", page, target, m[2])
			}
		}
	}
}

// prose is a document without its code blocks.
func prose(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return block.ReplaceAllString(string(text), "")
}

func anchors(text string) (list []string) {
	punctuation := regexp.MustCompile(`[^\w -]`)
	for _, m := range regexp.MustCompile(`(?m)^#+ (.*)`).FindAllStringSubmatch(text, -1) {
		list = append(list, strings.ReplaceAll(strings.ToLower(punctuation.ReplaceAllString(m[1], "")), " ", "-"))
	}
	return list
}
