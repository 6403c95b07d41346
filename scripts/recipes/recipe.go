// Package recipes reads the recipes of the README.md files ("How to add a
// kind") and follows them. A recipe is made of blocks of code:
//
//	go     a new file, whose path is in the first line: "// api/x.go"
//	diff   a change of the file that the first line names: "+++ api/x.go".
//	       Lines that stay or go must be there once; spaces do not count.
//	sh     commands that succeed once the steps before them are done
package recipes

import (
	"errors"
	"fmt"
	"go/format"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// Recipe is one section of a README.md.
type Recipe struct {
	Readme, Title string
	Steps         []Step
}

// Step is one block of code.
type Step struct {
	Kind string // go, diff or sh
	File string // of go and diff
	Text string
}

var (
	section = regexp.MustCompile(`(?m)^## (How to add .+)$`)
	block   = regexp.MustCompile("(?ms)^```(go|diff|sh)\n(.*?)^```$")
)

// Read returns the recipes of the folders' README.md files below root.
func Read(root string) ([]Recipe, error) {
	files, err := filepath.Glob(filepath.Join(root, "*", "README.md"))
	if err != nil {
		return nil, err
	}
	var all []Recipe
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		name := filepath.Join(filepath.Base(filepath.Dir(file)), "README.md")
		for _, at := range section.FindAllSubmatchIndex(text, -1) {
			r := Recipe{Readme: name, Title: string(text[at[2]:at[3]])}
			body, _, _ := strings.Cut(string(text[at[1]:]), "\n## ")
			for _, m := range block.FindAllStringSubmatch(body, -1) {
				step := Step{Kind: m[1], Text: m[2]}
				if step.Kind != "sh" {
					first, rest, _ := strings.Cut(m[2], "\n")
					step.File, step.Text = strings.TrimLeft(first, "/+ "), rest
				}
				r.Steps = append(r.Steps, step)
			}
			all = append(all, r)
		}
	}
	return all, nil
}

// Apply carries a step of kind go or diff out in the tree at root.
func (s Step) Apply(root string) error {
	path := filepath.Join(root, s.File)
	old, err := os.ReadFile(path)
	switch {
	case s.Kind == "go" && err == nil:
		return fmt.Errorf("%s is there already: the recipe needs another example", s.File)
	case s.Kind == "go" && errors.Is(err, fs.ErrNotExist):
		old = nil
	case err != nil:
		return err
	}
	text := s.Text
	if s.Kind == "diff" {
		if text, err = change(string(old), s.Text); err != nil {
			return fmt.Errorf("%s: %w", s.File, err)
		}
	}
	formatted, err := format.Source([]byte(text))
	if err != nil {
		return fmt.Errorf("%s: %w", s.File, err)
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return os.WriteFile(path, formatted, 0o644)
}

// change replaces the lines of a diff that stay or go by those that stay or come.
func change(text, diff string) (string, error) {
	var before, after []string
	for _, line := range strings.Split(strings.TrimSuffix(diff, "\n"), "\n") {
		mark, rest := line[:min(len(line), 1)], line[min(len(line), 1):]
		if mark != "+" {
			before = append(before, rest)
		}
		if mark != "-" {
			after = append(after, rest)
		}
	}
	lines := strings.Split(text, "\n")
	at := -1
	for i := range len(lines) - len(before) + 1 {
		if !same(lines[i:i+len(before)], before) {
			continue
		}
		if at >= 0 {
			return "", fmt.Errorf("lines %d and %d are both %q", at+1, i+1, before)
		}
		at = i
	}
	if at < 0 {
		return "", fmt.Errorf("there is no %q", before)
	}
	changed := append(append([]string{}, lines[:at]...), after...)
	return strings.Join(append(changed, lines[at+len(before):]...), "\n"), nil
}

func same(a, b []string) bool {
	for i := range a {
		if strings.Join(strings.Fields(a[i]), " ") != strings.Join(strings.Fields(b[i]), " ") {
			return false
		}
	}
	return true
}
