package check

import (
	"archive/tar"
	"bytes"
	"io"
	"maps"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// manual has the text of each page, by its path below cmd/docs.
type manual map[string]string

// lastCommit returns the commit of the last release, as releases.md lists it.
func lastCommit(t *testing.T) string {
	t.Helper()
	row := regexp.MustCompile(`(?m)^\| ` + regexp.QuoteMeta(wire.LastRelease) + ` \| (\w+) \|`)
	match := row.FindStringSubmatch(manualPage(t, "releases.md"))
	if match == nil {
		t.Fatalf("releases.md has no row for %s", wire.LastRelease)
	}
	return match[1]
}

func manualOf(t *testing.T, commit string) manual {
	t.Helper()
	archive, err := exec.Command("git", "-C", "../../..", "archive", commit+":cmd/docs").Output()
	if err != nil {
		t.Fatalf("read the manual of %s: %v", commit, err)
	}
	pages := manual{}
	files := tar.NewReader(bytes.NewReader(archive))
	for {
		header, err := files.Next()
		if err == io.EOF {
			return pages
		}
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(files)
		if err != nil {
			t.Fatal(err)
		}
		if strings.HasSuffix(header.Name, ".md") && header.Name != "upgrade-notes.md" {
			pages[header.Name] = string(text)
		}
	}
}

var (
	codeSpan    = regexp.MustCompile("`([^`]+)`")
	commandHead = regexp.MustCompile(`^#+ (sheepctl .*)`)
	// A key with a subdomain ends in a name that the user chooses.
	keyName = regexp.MustCompile(`[a-z-]+\.shepherd\.io/|shepherd\.io/[a-z][a-z0-9-]*[a-z0-9]`)
)

// referenceNames returns the commands of sheepctl with their flags and aliases, the settings, the metrics and
// the annotations of Ingresses. Other tests generate those pages from the programs.
func (m manual) referenceNames() (names []string) {
	for _, page := range []string{"sheepctl.md", "settings.md", "metrics.md", "annotations.md"} {
		command := ""
		if page == "sheepctl.md" {
			command = "sheepctl"
		}
		for line := range strings.Lines(m[page]) {
			var listed string
			switch head := commandHead.FindStringSubmatch(line); {
			case head != nil:
				command = head[1]
				names = append(names, command)
			case strings.HasPrefix(line, "| `"):
				listed = strings.Split(line, "|")[1]
			case strings.HasPrefix(line, "Aliases: "), strings.HasPrefix(line, "These commands are kubectl's: "):
				listed = line
			}
			for _, span := range codeSpan.FindAllStringSubmatch(listed, -1) {
				names = append(names, strings.TrimSpace(command+" "+span[1]))
			}
		}
	}
	return names
}

// otherNames returns what no reference page lists: Shepherd's own annotations and labels, and the subcommands
// of shepherd with their flags.
func (m manual) otherNames() (names []string) {
	for _, text := range m {
		names = append(names, keyName.FindAllString(text, -1)...)
		for _, words := range commands(text) {
			path, flags := split(words[1:])
			if words[0] == "shepherd" && len(path) > 0 {
				names = append(names, path[0])
				names = append(names, flags...)
			}
		}
	}
	return names
}

// areNamed reports whether one line of the notes has each word of the name.
func areNamed(notes, name string) bool {
	for line := range strings.Lines(notes) {
		words := strings.FieldsFunc(line, func(r rune) bool { return strings.ContainsRune("` ,=\n", r) })
		lacks := func(word string) bool { return !slices.Contains(words, word) }
		if !slices.ContainsFunc(strings.Fields(name), lacks) {
			return true
		}
	}
	return false
}

// TestLastManualStillHolds requires that each command, flag, setting, metric and annotation in the manual of the
// last release still exists, or that the upgrade notes name it.
//
//gate:ci
func TestLastManualStillHolds(t *testing.T) {
	commit := lastCommit(t)
	testenv.History(t, commit)
	last := manualOf(t, commit)
	today := manual{}
	for _, page := range manualPages(t) {
		today[page] = manualPage(t, page)
	}
	var literals strings.Builder
	for _, source := range productSources(t) {
		literals.WriteString(messages(source))
	}

	exists := map[string]bool{}
	listed := today.referenceNames()
	for _, name := range last.otherNames() {
		literal := `"` + strings.TrimLeft(name, "-") + `"`
		exists[name] = strings.Contains(literals.String(), literal) || slices.Contains(listed, name)
	}
	for _, name := range last.referenceNames() {
		exists[name] = slices.Contains(listed, name)
	}
	for _, sample := range []string{"sheepctl backup now", "sheepctl access grant --role", "sheepctl get", "--data-dir",
		"shepherd_applied_index", "proxy-body-size", "shepherd.io/probe-path", "recover"} {
		if _, found := exists[sample]; !found {
			t.Errorf("the test has not found %s in the last manual", sample)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(exists)) {
		if !exists[name] && !areNamed(today["upgrade-notes.md"], name) {
			t.Errorf("%s of %s is gone: bring it back, or name it in cmd/docs/upgrade-notes.md", name, wire.LastRelease)
		}
	}
}
