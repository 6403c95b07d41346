package main

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

const regenerate = "UPDATE_GOLDEN=1 go test ./cmd/shepherd ./scripts/tests/check -run ReferencePage"

// The manual's page of settings is generated from the flags.
func TestSettingsReferencePage(t *testing.T) {
	var page strings.Builder
	page.WriteString("<!-- Generated. To update: " + regenerate + " -->\n# Settings\n\n" +
		"Every setting of `shepherd` is a flag, a `SHEPHERD_*` environment variable and a config file key.\n" +
		"[Configuration](configuration.md) has the precedence and the value formats. Most clusters need only the everyday settings.\n")
	escape := strings.NewReplacer("|", `\|`, "*", `\*`, "<", `\<`)
	for _, group := range newSettings().groups {
		fmt.Fprintf(&page, "\n## %s\n\n| flag | default | description |\n|---|---|---|\n", group.Name())
		group.VisitAll(func(f *pflag.Flag) {
			fmt.Fprintf(&page, "| `--%s` | %s | %s |\n", f.Name, shownDefault(f), escape.Replace(f.Usage))
		})
	}
	wantGenerated(t, "../docs/settings.md", page.String())
}

// So is the table from which sheepctl knows the settings.
func TestSettingsTableBesideTheReferencePage(t *testing.T) {
	table, s := "# Generated: name, roles, type and default. To update: "+regenerate+"\n", newSettings()
	s.flags.VisitAll(func(f *pflag.Flag) {
		table += fmt.Sprintf("%s\t%v\t%s\t%q\n", f.Name, s.roles[f.Name], f.Value.Type(), strings.Trim(f.DefValue, "[]"))
	})
	wantGenerated(t, "../internal/setting/table.tsv", table)
}

func wantGenerated(t *testing.T, path, text string) {
	t.Helper()
	if os.Getenv("UPDATE_GOLDEN") != "" {
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if string(got) != text {
		t.Errorf("%s is out of date; run: %s", path, regenerate)
	}
}

// shownDefault is empty if there is no default, or if the help describes a computed one.
func shownDefault(f *pflag.Flag) string {
	value := f.DefValue
	var n int64
	switch _, err := fmt.Sscan(value, &n); {
	case f.Deprecated != "":
		return "deprecated"
	case slices.Contains([]string{"", "[]", "<nil>"}, value), strings.Contains(f.Usage, "(default:"):
		return ""
	case f.Value.Type() == "duration":
		value = strings.NewReplacer("h0m0s", "h", "m0s", "m").Replace(value)
	case err == nil && strings.HasSuffix(f.Name, "-bytes") && n > 0 && n%(1<<20) == 0:
		value = fmt.Sprintf("%dMi", n>>20)
	}
	return "`" + value + "`"
}
