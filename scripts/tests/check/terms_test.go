package check

import (
	"go/scanner"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// standardTerms maps phrases that operators would not search for to the field's term. Words
// that also have an ordinary meaning, such as room or share, are left to review.
var standardTerms = map[string]string{
	`processor time|processors`:            "CPU time, cores",
	`under way`:                            "in flight",
	`bound of (a|one|the)`:                 "timeout, limit",
	`(the|its|client's) patience`:          "timeout",
	`packet filter`:                        "nftables",
	`the responder`:                        "node-local DNS server",
	`(asks?|asking|questions?) for names`:  "resolve, DNS query",
	`ranges? of (pod|service) addresses`:   "pod CIDR, service CIDR",
	`(a|of|for) strangers?`:                "unauthenticated client",
	`for want of`:                          "memory or disk pressure",
	`signs? of life|unheard of`:            "heartbeat",
	`(lost|gone) for good`:                 "permanently lost",
	`(the|no|with) rights|rules of access`: "RBAC permissions",
}

// Docs, help and messages use standard terms. Comments and names are not checked.
func TestStandardTerms(t *testing.T) {
	texts := map[string]string{}
	for _, pattern := range []string{"README.md", "cmd/docs/*.md", "cmd/docs/how-to/*.md"} {
		pages, err := filepath.Glob("../../../" + pattern)
		if err != nil || len(pages) == 0 {
			t.Fatalf("no %s: %v", pattern, err)
		}
		for _, page := range pages {
			texts[page] = strings.Join(strings.Fields(prose(t, page)), " ")
		}
	}
	for dir := range designPages(t) {
		page := "../../../" + dir + "/README.md"
		texts[page] = strings.Join(strings.Fields(prose(t, page)), " ")
	}
	for file, text := range productSources(t) {
		texts[file] = messages(text)
	}
	for phrase, term := range standardTerms {
		pattern := regexp.MustCompile(`\b(` + phrase + `)\b`)
		for file, text := range texts {
			if found := pattern.FindString(strings.ToLower(text)); found != "" {
				t.Errorf("%s says %q; the standard term is: %s", strings.TrimPrefix(file, "../../../"), found, term)
			}
		}
	}
}

// The messages that the troubleshooting page quotes are ones that the programs print.
func TestSymptomsAreRealMessages(t *testing.T) {
	var all strings.Builder
	for _, text := range productSources(t) {
		all.WriteString(messages(text))
	}
	_, table, ok := strings.Cut(manualPage(t, "troubleshooting.md"), "\n## By symptom\n")
	if !ok {
		t.Fatal("troubleshooting.md has no symptoms")
	}
	table, _, _ = strings.Cut(table, "\n## ")
	for row := range strings.Lines(table) {
		symptom, _, _ := strings.Cut(row, " | ")
		for _, m := range inline.FindAllStringSubmatch(symptom, -1) {
			if !strings.Contains(all.String(), m[1]) {
				t.Errorf("troubleshooting.md quotes %q, which no program prints", m[1])
			}
		}
	}
}

// messages returns the string literals of a Go file.
func messages(source string) string {
	var s scanner.Scanner
	s.Init(token.NewFileSet().AddFile("", -1, len(source)), []byte(source), nil, 0)
	var all strings.Builder
	for _, kind, text := s.Scan(); kind != token.EOF; _, kind, text = s.Scan() {
		if kind == token.STRING {
			all.WriteString(text)
		}
	}
	return all.String()
}

// productSources returns the Go files of the shipped programs by path, except generated ones.
func productSources(t *testing.T) map[string]string {
	t.Helper()
	root, sources := os.DirFS("../../.."), map[string]string{}
	for _, folder := range []string{"agent", "api", "cluster", "cmd", "controllers", "fsm"} {
		err := fs.WalkDir(root, folder, func(path string, e fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") ||
				strings.HasPrefix(e.Name(), "zz_") || strings.Contains(path, "/testdata/") {
				return err
			}
			text, err := fs.ReadFile(root, path)
			sources[path] = string(text)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return sources
}
