package main

import (
	"errors"
	"fmt"
	"go/ast"
	"go/constant"
	"go/parser"
	"go/token"
	"go/types"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/exp/apidiff"
	"golang.org/x/tools/go/packages"
)

// The Go API is stored as text, so that a review shows its changes and no compiler version
// matters. A line is a package and one declaration, with `PATH`.Name for imported names. For a
// comparison, the released lines and today's are type-checked again and handed to apidiff.
//
// A type of an internal package is declared, with its fields and methods, where users see it: under
// the name of its alias, or else under an unexported name. So moving a type behind an alias changes
// no line, and removing one of its methods does. A few types without an alias were released under
// their internal name, and only that name is compared.

var (
	imported = regexp.MustCompile("`([^` ]+)`\\.(\\w+)")
	// unexportedType matches a lower-case name that is not that of a parameter.
	unexportedType = regexp.MustCompile(`[ *\](\[{]([a-z]\w*)\b(?:[,;)}\]\[]|$)`)
	// counter matches the constants whose purpose is to rise.
	counter = regexp.MustCompile(`^(Level|Generation): value changed from (\d+) to (\d+)$`)
)

// goAPI holds today's packages.
type goAPI struct {
	module string
	all    importer
	public []*types.Package
	// aliases are the exported aliases of each type that is listed under an alias.
	aliases map[types.Object][]types.Object
	// mentioned are the imported names in the released lines.
	mentioned set
}

func newGoAPI(pkgs []*packages.Package, released set) *goAPI {
	a := &goAPI{module: pkgs[0].Module.Path, all: importer{}, aliases: map[types.Object][]types.Object{}, mentioned: set{}}
	for line := range released {
		for _, name := range imported.FindAllString(line, -1) {
			a.mentioned.add(name)
		}
	}
	for _, p := range pkgs {
		a.all.add(p.Types)
		if p.Name != "main" && !a.internal(p.Types) {
			a.public = append(a.public, p.Types)
		}
	}
	slices.SortFunc(a.public, func(p, q *types.Package) int { return strings.Compare(p.Path(), q.Path()) })
	for _, p := range a.public {
		for _, obj := range exported(p) {
			if t := aliasTarget(obj); t != nil && t.Pkg() != p && (a.internal(t.Pkg()) || a.wasDefined(obj, released)) {
				a.aliases[t] = append(a.aliases[t], obj)
			}
		}
	}
	return a
}

func (a *goAPI) relative(p *types.Package) string { return strings.TrimPrefix(p.Path(), a.module+"/") }

func (a *goAPI) internal(p *types.Package) bool {
	return p != nil && strings.HasPrefix(p.Path(), a.module+"/") && strings.Contains(p.Path()+"/", "/internal/")
}

// wasDefined reports whether what is an alias today was released as a type of its own.
func (a *goAPI) wasDefined(alias types.Object, released set) bool {
	return slices.ContainsFunc(released.after(a.relative(alias.Pkg())+" type "+alias.Name()), func(rest string) bool {
		return (rest[0] == ' ' || rest[0] == '[') && !strings.Contains(rest, " = ")
	})
}

func exported(p *types.Package) (all []types.Object) {
	for _, name := range p.Scope().Names() {
		if token.IsExported(name) {
			all = append(all, p.Scope().Lookup(name))
		}
	}
	return all
}

// aliasTarget returns the defined type for which obj is another name, or nil.
func aliasTarget(obj types.Object) types.Object {
	alias, ok := obj.Type().(*types.Alias)
	if !ok || alias.Obj() != obj {
		return nil
	}
	if named, ok := types.Unalias(alias).(*types.Named); ok && named.TypeArgs().Len() == alias.TypeParams().Len() {
		return named.Obj()
	}
	return nil
}

// lines returns the declarations of all public packages.
func (a *goAPI) lines() set {
	api := set{}
	for _, p := range a.public {
		d := declarer{a, p, api, map[types.Object]bool{}}
		for _, obj := range exported(p) {
			d.add(obj)
		}
	}
	return api
}

// declarer lists one package.
type declarer struct {
	*goAPI
	pkg  *types.Package
	api  set
	seen map[types.Object]bool
}

// add lists a declaration, and the unexported and internal types that it exposes.
func (d declarer) add(obj types.Object) {
	if t := aliasTarget(obj); t != nil && d.ownAlias(t) == obj {
		obj = t
	}
	if d.seen[obj] {
		return
	}
	d.seen[obj] = true
	for _, line := range declarations(obj, d.qualify) {
		for _, m := range unexportedType.FindAllStringSubmatch(line, -1) {
			if t, ok := d.pkg.Scope().Lookup(m[1]).(*types.TypeName); ok && obj.Pkg() == d.pkg {
				d.add(t)
			}
		}
		d.api.add(d.relative(d.pkg), imported.ReplaceAllStringFunc(line, d.publicName))
	}
}

func (d declarer) qualify(p *types.Package) string {
	if p == d.pkg {
		return ""
	}
	return "`" + strings.Replace(p.Path(), d.module, ".", 1) + "`"
}

// ownAlias returns the alias under which this package lists a type, or nil.
func (d declarer) ownAlias(t types.Object) types.Object {
	if i := slices.IndexFunc(d.aliases[t], func(alias types.Object) bool { return alias.Pkg() == d.pkg }); i >= 0 {
		return d.aliases[t][i]
	}
	return nil
}

// publicName turns `PATH`.Name into the name by which this package's users know the type.
func (d declarer) publicName(name string) string {
	m := imported.FindStringSubmatch(name)
	path, ours := strings.CutPrefix(m[1], ".")
	if !ours {
		return name
	}
	t := d.all[d.module+path].Scope().Lookup(m[2])
	switch {
	case d.ownAlias(t) != nil:
		return d.ownAlias(t).Name()
	case t.Exported() && !d.internal(t.Pkg()), d.mentioned[name]:
		return name
	case len(d.aliases[t]) > 0:
		return d.qualify(d.aliases[t][0].Pkg()) + "." + d.aliases[t][0].Name()
	}
	d.add(t)
	return t.Pkg().Name() + "_" + t.Name()
}

func declarations(obj types.Object, qualify types.Qualifier) []string {
	line := types.ObjectString(obj, qualify)
	if c, ok := obj.(*types.Const); ok {
		value := c.Val().ExactString()
		switch {
		case c.Val().Kind() == constant.Float:
			value += ".0" // of a fraction's denominator, too
		case c.Type() == types.Typ[types.UntypedRune]:
			value += ` + '\x00'`
		}
		line, _, _ = strings.Cut(line, " untyped ")
		return []string{line + " = " + value}
	}
	named, ok := obj.Type().(*types.Named)
	if !ok || named.Obj() != obj {
		return []string{line}
	}
	if s, ok := named.Underlying().(*types.Struct); ok {
		line = strings.TrimSuffix(line, types.TypeString(s, qualify)) + types.TypeString(visible(s), qualify)
	}
	lines := []string{line}
	for m := range named.Methods() {
		if m.Exported() {
			signature := strings.TrimPrefix(types.TypeString(m.Type(), qualify), "func")
			lines = append(lines, fmt.Sprintf("func (%s) %s%s", types.TypeString(m.Signature().Recv().Type(), qualify), m.Name(), signature))
		}
	}
	return lines
}

// visible drops a struct's tags and private fields, and keeps whether it is comparable.
func visible(s *types.Struct) *types.Struct {
	var fields []*types.Var
	for f := range s.Fields() {
		if f.Exported() || f.Embedded() {
			fields = append(fields, f)
		}
	}
	if !types.Comparable(s) {
		fields = append(fields, types.NewField(token.NoPos, nil, "_", types.NewSlice(types.Typ[types.Bool]), false))
	}
	return types.NewStruct(fields, nil)
}

// incompatible lists what apidiff finds between the released declarations and today's.
func (a *goAPI) incompatible(released, today set) (broken []string) {
	paths := set{}
	for line := range released {
		paths.add(strings.Fields(line)[0])
	}
	for _, path := range paths.sorted() {
		report := func(what any) { broken = append(broken, fmt.Sprintf("go %s: %v", path, what)) }
		p := a.all[a.module+"/"+path]
		if p == nil {
			report("package removed")
			continue
		}
		old, oldErr := a.check(p, released.after(path+" "))
		now, err := a.check(p, today.after(path+" "))
		if err := errors.Join(oldErr, err); err != nil {
			report(err)
			continue
		}
		for _, c := range apidiff.Changes(old, now).Changes {
			if !c.Compatible && !counterRose(c.Message) {
				report(c.Message)
			}
		}
	}
	return broken
}

func counterRose(change string) bool {
	m := counter.FindStringSubmatch(change)
	if m == nil {
		return false
	}
	number := func(digits string) constant.Value { return constant.MakeFromLiteral(digits, token.INT, 0) }
	return constant.Compare(number(m[2]), token.LSS, number(m[3]))
}

// check type-checks lines as the declarations of p.
func (a *goAPI) check(p *types.Package, lines []string) (*types.Package, error) {
	fset := token.NewFileSet()
	file, err := parser.ParseFile(fset, "", stub(a.module, p.Name(), lines), 0)
	if err != nil {
		return nil, err
	}
	config := types.Config{Importer: a.all, IgnoreFuncBodies: true}
	return config.Check(p.Path(), fset, []*ast.File{file}, nil)
}

// stub turns the lines of one package into a Go file.
func stub(module, name string, lines []string) string {
	var head, body strings.Builder
	n := 0
	for _, line := range lines {
		if strings.HasPrefix(line, "func ") {
			line += " {}"
		}
		fmt.Fprintln(&body, imported.ReplaceAllStringFunc(line, func(match string) string {
			parts := strings.Split(match, "`")
			path := parts[1]
			if path[0] == '.' {
				path = module + path[1:]
			}
			n++
			fmt.Fprintf(&head, "import _%d %q\n", n, path)
			return fmt.Sprintf("_%d%s", n, parts[2])
		}))
	}
	return "package " + name + "\n" + head.String() + body.String()
}

// importer holds loaded packages by path.
type importer map[string]*types.Package

func (i importer) add(p *types.Package) {
	if i[p.Path()] == nil {
		p.MarkComplete() // an indirect import has the names that are used, which is enough
		i[p.Path()] = p
		for _, dep := range p.Imports() {
			i.add(dep)
		}
	}
}

func (i importer) Import(path string) (*types.Package, error) {
	if i[path] == nil {
		return nil, fmt.Errorf("nothing uses %s any more", path)
	}
	return i[path], nil
}
