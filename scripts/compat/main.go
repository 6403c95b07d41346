// Command compat fails when something that was released is gone or has changed: a flag or its
// default, a configuration key, subcommand, exit code or route, a metric or its labels, a JSON field
// or its type, or a part of the exported Go API. The lists in released/ may only grow. Additions
// pass; -record adds them, unless something is gone.
package main

import (
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/tools/go/packages"
)

// set holds the lines of a list.
type set map[string]bool

func (s set) add(words ...string) { s[strings.Join(words, " ")] = true }
func (s set) sorted() []string    { return slices.Sorted(maps.Keys(s)) }

// after returns the rest of the lines that begin with prefix.
func (s set) after(prefix string) (rests []string) {
	for line := range s {
		if rest, ok := strings.CutPrefix(line, prefix); ok {
			rests = append(rests, rest)
		}
	}
	slices.Sort(rests)
	return rests
}

type guard struct {
	source, lists string
	record        bool
	// programs adds what only running programs show.
	programs func(found, released set) error
}

func main() {
	var g guard
	flag.StringVar(&g.source, "source", "../..", "top of the source tree")
	flag.StringVar(&g.lists, "lists", "released", "directory of the lists")
	flag.BoolVar(&g.record, "record", false, "add what is new to the lists")
	bin := flag.String("bin", "", "directory with shepherd and sheepctl built from -source (default: build them)")
	flag.Parse()
	g.programs = func(found, released set) error { return scanPrograms(g.source, *bin, found, released) }
	if err := g.run(); err != nil {
		fmt.Fprintln(os.Stderr, "compat:", err)
		os.Exit(1)
	}
}

func (g *guard) run() error {
	oldNames, err := g.read("names.txt")
	if err != nil {
		return err
	}
	oldAPI, err := g.read("go-api.txt")
	if err != nil {
		return err
	}
	pkgs, err := packages.Load(&packages.Config{Mode: packages.LoadSyntax | packages.NeedModule, Dir: g.source}, "./...")
	if err != nil {
		return err
	}
	if packages.PrintErrors(pkgs) > 0 || len(pkgs) == 0 {
		return fmt.Errorf("%s does not compile", g.source)
	}
	goAPI := newGoAPI(pkgs, oldAPI)
	names, api := set{}, goAPI.lines()
	for _, p := range pkgs {
		scanSource(p, names)
	}
	if err := g.programs(names, oldNames); err != nil {
		return err
	}
	if broken := append(missing(oldNames, names), goAPI.incompatible(oldAPI, api)...); len(broken) > 0 {
		return fmt.Errorf("%d released names are gone or changed; bring them back, deprecated if need be:\n  %s", len(broken), strings.Join(broken, "\n  "))
	}
	fmt.Printf("compat: all %d recorded names and %d Go declarations are kept\n", len(oldNames), len(oldAPI))
	if g.record {
		return errors.Join(g.write("names.txt", names), g.write("go-api.txt", api))
	}
	if !maps.Equal(names, oldNames) || !maps.Equal(api, oldAPI) {
		fmt.Println("compat: there are additions; before a release, run scripts/compat/run -record")
	}
	return nil
}

// missing lists the released names that are gone. A line "SUBJECT is VALUE" states a property.
func missing(released, found set) (gone []string) {
	for _, line := range released.sorted() {
		if found[line] || renamedStruct(line, released, found) {
			continue
		}
		subject, _, _ := strings.Cut(line, " is ")
		if now := found.after(subject + " is "); len(now) > 0 {
			gone = append(gone, line+": changed to "+strings.Join(now, ", "))
		} else {
			gone = append(gone, line+": removed")
		}
	}
	return gone
}

// renamedStruct reports whether a JSON field's struct only has another Go name or package: a new
// struct has all its fields, with their types.
func renamedStruct(line string, released, found set) bool {
	words := strings.SplitN(line, " ", 3)
	fields := func(s set, owner string) []string { return s.after("json " + owner + " ") }
	if words[0] != "json" || len(fields(found, words[1])) > 0 {
		return false
	}
	return slices.ContainsFunc(found.after("json "), func(other string) bool {
		owner, field, _ := strings.Cut(other, " ")
		lacks := func(field string) bool { return !found["json "+owner+" "+field] }
		return field == words[2] && len(fields(released, owner)) == 0 && !slices.ContainsFunc(fields(released, words[1]), lacks)
	})
}

const heading = "# Written by scripts/compat/run -record. Users rely on every line: do not remove one.\n"

func (g *guard) read(name string) (set, error) {
	text, err := os.ReadFile(filepath.Join(g.lists, name))
	lines := set{}
	for line := range strings.Lines(string(text)) {
		if line = strings.TrimSpace(line); line != "" && line[0] != '#' {
			lines.add(line)
		}
	}
	if err == nil && len(lines) == 0 && !g.record {
		err = fmt.Errorf("the list %s is empty", name)
	}
	return lines, err
}

func (g *guard) write(name string, lines set) error {
	return os.WriteFile(filepath.Join(g.lists, name), []byte(heading+strings.Join(lines.sorted(), "\n")+"\n"), 0o644)
}

// relative is a package's path inside its module.
func relative(p *packages.Package) string { return strings.TrimPrefix(p.PkgPath, p.Module.Path+"/") }
