package check

import (
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/api/wire"
)

// The README names the Kubernetes version that the servers report, which is that of their API types.
func TestReadmeNamesTheKubernetesVersion(t *testing.T) {
	reported := wire.ThisRelease().Kubernetes()
	want := reported.Major + "." + reported.Minor
	if types := requirements(t, "../../..")["k8s.io/api"]; !strings.HasPrefix(types, "v0."+reported.Minor+".") {
		t.Errorf("the servers report Kubernetes %s, but go.mod requires k8s.io/api %s", want, types)
	}
	mentions := regexp.MustCompile(`Kubernetes\s+v?(\d+\.\d+)`).FindAllStringSubmatch(readme(t), -1)
	if len(mentions) == 0 {
		t.Errorf("the README does not say Kubernetes %s", want)
	}
	for _, m := range mentions {
		if m[1] != want {
			t.Errorf("the README says Kubernetes %s, but the servers report %s", m[1], want)
		}
	}
}

// releases returns the releases in the table of releases.md, the oldest first, and the next one.
func releases(t *testing.T) (made []string, next string) {
	t.Helper()
	page := manualPage(t, "releases.md")
	for _, m := range regexp.MustCompile(`(?m)^\| (v[\d.]+) \|`).FindAllStringSubmatch(page, -1) {
		made = append(made, m[1])
	}
	m := regexp.MustCompile(`The next release is (v\d+\.\d+\.\d+)`).FindStringSubmatch(page)
	if len(made) == 0 || m == nil {
		t.Fatal("releases.md lacks its table, or the next release")
	}
	return made, m[1]
}

// Only the last release can be upgraded, so the notes have one section.
func TestUpgradeNotesAreForTheLastRelease(t *testing.T) {
	made, _ := releases(t)
	if newest := made[len(made)-1]; newest != wire.LastRelease {
		t.Errorf("releases.md ends with %s, but wire.LastRelease is %s", newest, wire.LastRelease)
	}
	want := []string{wire.LastRelease}
	var got []string
	notes := manualPage(t, "upgrade-notes.md")
	for _, m := range regexp.MustCompile(`(?m)^## From (.*)`).FindAllStringSubmatch(notes, -1) {
		got = append(got, m[1])
	}
	if !slices.Equal(got, want) {
		t.Errorf(`upgrade-notes.md has the sections "## From" %v, want %v`, got, want)
	}
}

// releaseNumbersIn returns the mentions of those releases, written as v0.5.0, 0.5.0 or v0.5.
// Parts of IP addresses and of other programs' versions do not count.
func releaseNumbersIn(text string, releases []string) (found []string) {
	for _, number := range regexp.MustCompile(`\bv?\d+(\.\d+)+`).FindAllString(text, -1) {
		for _, release := range releases {
			if release == number || release == "v"+number || release == number+".0" {
				found = append(found, number)
			}
		}
	}
	return found
}

func TestReleaseNumbersAreFound(t *testing.T) {
	for text, want := range map[string][]string{
		"An agent of v0.5.0.":             {"v0.5.0"},
		"since 0.5.0, or v0.5":            {"0.5.0", "v0.5"},
		"v0.5.0-0.20261231130859":         {"v0.5.0"},
		"0.5 s, 10.0.5.0/24, v0.5.0.1":    nil,
		"restic v0.18.0, Gateway v10.5.0": nil,
	} {
		if got := releaseNumbersIn(text, []string{"v0.5.0"}); !slices.Equal(got, want) {
			t.Errorf("%q: found %q, want %q", text, got, want)
		}
	}
}

// The pages describe today's product. Only three of them say what an earlier release did.
func TestReleaseNumbersStayInTheirPages(t *testing.T) {
	made, next := releases(t)
	numbers := append(made, next)
	pages := []string{"README.md", "cluster/guarantees.md"}
	for _, page := range manualPages(t) {
		if page != "upgrade.md" && page != "upgrade-notes.md" && page != "releases.md" {
			pages = append(pages, path.Join("cmd/docs", page))
		}
	}
	for dir := range designPages(t) {
		pages = append(pages, path.Join(dir, "README.md"))
	}
	for _, page := range pages {
		text, err := os.ReadFile(path.Join("../../..", page))
		if err != nil {
			t.Fatal(err)
		}
		if found := releaseNumbersIn(string(text), numbers); len(found) > 0 {
			t.Errorf("%s names the releases %v: describe today's product, and move the rest to cmd/docs/upgrade-notes.md", page, found)
		}
	}
}
