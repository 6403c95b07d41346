package main

import (
	"go/ast"
	"go/token"
	"go/types"
	"regexp"
	"strings"

	"golang.org/x/tools/go/types/typeutil"
)

var (
	// constructor matches the functions that take a metric's name or options first.
	constructor = regexp.MustCompile(`/prometheus(/promauto)?\.New(Desc|(Counter|Gauge|Histogram|Summary)(Vec|Func)?)$`)
	// textSeries matches a format string that writes a series by hand, or only its labels.
	textSeries = regexp.MustCompile(`^(?:([\w%]+)\{(\w+=.*)\} |(\w+=%q(?:,\w+=%q)+)$)`)
	textLabel  = regexp.MustCompile(`(?:^|,)(\w+)=`)
)

// bindings are the arguments of one call by parameter. A variadic parameter has any number.
type bindings map[types.Object][]ast.Expr

// definitions collects what labels needs to evaluate an expression.
func (s scanner) definitions(n ast.Node) bool {
	switch n := n.(type) {
	case *ast.ValueSpec:
		for i := range min(len(n.Names), len(n.Values)) {
			s.initial[s.TypesInfo.Defs[n.Names[i]]] = n.Values[i]
		}
	case *ast.AssignStmt:
		for i := range min(len(n.Lhs), len(n.Rhs)) {
			if name, ok := n.Lhs[i].(*ast.Ident); ok && s.TypesInfo.Defs[name] != nil {
				s.initial[s.TypesInfo.Defs[name]] = n.Rhs[i]
			}
		}
	case *ast.CallExpr:
		if sig, ok := s.TypesInfo.TypeOf(n.Fun).(*types.Signature); ok && sig.Params().Len() > 0 {
			site := bindings{}
			for i, arg := range n.Args {
				param := sig.Params().At(min(i, sig.Params().Len()-1))
				site[param] = append(site[param], arg)
			}
			s.callSites[sig] = append(s.callSites[sig], site)
		}
	}
	return true
}

// labels finds the label names of each metric.
func (s scanner) labels(n ast.Node) bool {
	switch n := n.(type) {
	case *ast.CallExpr:
		if f := typeutil.StaticCallee(s.TypesInfo, n); f != nil && constructor.MatchString(f.FullName()) {
			for _, site := range s.sitesAround(n) {
				s.constructorLabels(n, site)
			}
		}
	case *ast.BasicLit:
		for _, format := range s.values(n) {
			if m := textSeries.FindStringSubmatch(format); m != nil {
				name := strings.ReplaceAll(m[1], "%s", "*")
				if name == "" {
					name = "*"
				}
				for _, label := range textLabel.FindAllStringSubmatch(m[2]+m[3], -1) {
					s.found.add("label", name, label[1])
				}
			}
		}
	}
	return true
}

// sitesAround returns the calls of the functions that contain n, and one without arguments. A
// helper that builds several metrics gives each its own labels.
func (s scanner) sitesAround(n ast.Node) []bindings {
	sites := []bindings{nil}
	for sig, calls := range s.callSites {
		if param := sig.Params().At(0); param.Pkg() == s.Types && param.Parent() != nil && param.Parent().Contains(n.Pos()) {
			sites = append(sites, calls...)
		}
	}
	return sites
}

func (s scanner) constructorLabels(call *ast.CallExpr, site bindings) {
	var names, labels []string
	if options, ok := call.Args[0].(*ast.CompositeLit); ok {
		parts := map[string][]string{}
		for _, e := range options.Elts {
			if kv, ok := e.(*ast.KeyValueExpr); ok {
				parts[types.ExprString(kv.Key)] = s.evaluate(kv.Value, site, 0)
			}
		}
		names, labels = fullNames(parts), parts["ConstLabels"]
	} else {
		names = s.evaluate(call.Args[0], site, 0)
	}
	for _, arg := range call.Args[1:] {
		switch s.TypesInfo.TypeOf(arg).Underlying().(type) {
		case *types.Slice, *types.Map:
			labels = append(labels, s.evaluate(arg, site, 0)...)
		}
	}
	for _, name := range names { // also those that metricName does not match
		s.found.add("metric", name)
	}
	for _, pair := range product(names, " ", labels) {
		s.found.add("label", pair)
	}
}

// evaluate returns a string, the items of a slice or the keys of a map, as far as they are constant
// at one call site. A call, such as append or slices.Clone, stands for its arguments.
func (s scanner) evaluate(e ast.Expr, site bindings, depth int) (all []string) {
	const maxDepth = 10 // a function may pass its own parameter to itself
	if s.TypesInfo.Types[e].Value != nil || depth == maxDepth {
		return s.values(e)
	}
	var parts []ast.Expr
	switch e := e.(type) {
	case *ast.Ident:
		parts = site[s.TypesInfo.Uses[e]]
		if value := s.initial[s.TypesInfo.Uses[e]]; value != nil {
			parts = []ast.Expr{value}
		}
	case *ast.CompositeLit:
		parts = e.Elts
	case *ast.KeyValueExpr:
		parts = []ast.Expr{e.Key}
	case *ast.CallExpr:
		parts = e.Args
	case *ast.BinaryExpr:
		if e.Op == token.ADD {
			return product(s.evaluate(e.X, site, depth+1), "", s.evaluate(e.Y, site, depth+1))
		}
	}
	for _, part := range parts {
		all = append(all, s.evaluate(part, site, depth+1)...)
	}
	return all
}
