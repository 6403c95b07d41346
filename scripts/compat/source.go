package main

import (
	"go/ast"
	"go/constant"
	"go/token"
	"go/types"
	"regexp"
	"strings"

	"golang.org/x/tools/go/packages"
	"golang.org/x/tools/go/types/typeutil"
)

var (
	metricName = regexp.MustCompile(`^(shepherd|apiserver|kubelet|(container|pod|node|machine)_[a-z]+)(_[a-z0-9]+)+$|^container_threads$`)
	metricType = regexp.MustCompile(`# TYPE (\w+)`) // where the text format is written by hand
	urlPath    = regexp.MustCompile(`^([A-Z]+ )?/\.?[a-z]`)
)

// scanner finds names in the source of one package. A running server would show only the
// metrics that have a value at that moment.
type scanner struct {
	*packages.Package
	found set
	// arguments are what the package passes for each parameter, and for each field of a
	// struct literal without keys.
	arguments map[types.Object][]ast.Expr
	// callSites hold the arguments of each call, by the function's signature.
	callSites map[*types.Signature][]bindings
	// initial are the values with which variables are declared.
	initial map[types.Object]ast.Expr
}

// scanSource adds a package's metrics, JSON fields, and routes outside of API discovery.
func scanSource(p *packages.Package, found set) {
	if strings.HasPrefix(relative(p), "scripts/") || strings.HasPrefix(relative(p), "api/openapi/build") || p.Name == "plantest" {
		return
	}
	s := scanner{p, found, map[types.Object][]ast.Expr{}, map[*types.Signature][]bindings{}, map[types.Object]ast.Expr{}}
	for _, visit := range []func(ast.Node) bool{s.calls, s.definitions, s.metrics, s.labels, s.routes, s.fields} {
		for _, file := range p.Syntax {
			ast.Inspect(file, visit)
		}
	}
}

func (s scanner) calls(n ast.Node) bool {
	if lit, ok := n.(*ast.CompositeLit); ok {
		if t, ok := s.TypesInfo.TypeOf(lit).Underlying().(*types.Struct); ok {
			for i, e := range lit.Elts {
				s.arguments[t.Field(i)] = append(s.arguments[t.Field(i)], e)
			}
		}
	}
	if call, ok := n.(*ast.CallExpr); ok {
		if sig, ok := s.TypesInfo.TypeOf(call.Fun).(*types.Signature); ok {
			for i := range min(len(call.Args), sig.Params().Len()) {
				s.arguments[sig.Params().At(i)] = append(s.arguments[sig.Params().At(i)], call.Args[i])
			}
		}
	}
	return true
}

// values evaluates a string made of constants and of parameters or fields that are given constants.
func (s scanner) values(e ast.Expr) (all []string) {
	given := []ast.Expr{e}
	switch e := e.(type) {
	case *ast.SelectorExpr:
		given = append(given, s.arguments[s.TypesInfo.Uses[e.Sel]]...)
	case *ast.Ident:
		given = append(given, s.arguments[s.TypesInfo.Uses[e]]...)
	case *ast.BinaryExpr:
		if e.Op == token.ADD {
			return product(s.values(e.X), "", s.values(e.Y))
		}
	}
	for _, e := range given {
		if v := s.TypesInfo.Types[e].Value; v != nil && v.Kind() == constant.String {
			all = append(all, constant.StringVal(v))
		}
	}
	return all
}

func product(left []string, between string, right []string) (all []string) {
	for _, l := range left {
		for _, r := range right {
			all = append(all, l+between+r)
		}
	}
	return all
}

func (s scanner) add(kind string, form *regexp.Regexp, values []string) {
	for _, v := range values {
		if form.MatchString(v) {
			s.found.add(kind, v)
		}
	}
}

func (s scanner) metrics(n ast.Node) bool {
	switch n := n.(type) {
	case *ast.CompositeLit: // the options of a Prometheus metric
		if !strings.HasSuffix(s.TypesInfo.TypeOf(n).String(), "Opts") {
			break // a pod has a namespace and a name too
		}
		parts := map[string][]string{}
		for _, e := range n.Elts {
			if kv, ok := e.(*ast.KeyValueExpr); ok {
				parts[types.ExprString(kv.Key)] = s.values(kv.Value)
			}
		}
		s.add("metric", metricName, fullNames(parts))
	case ast.Expr:
		for _, v := range s.values(n) {
			s.add("metric", metricName, []string{v})
			for _, m := range metricType.FindAllStringSubmatch(v, -1) {
				s.add("metric", metricName, m[1:])
			}
		}
	}
	return true
}

// fullNames joins the parts of a name in the options of a Prometheus metric.
func fullNames(options map[string][]string) []string {
	names := options["Name"]
	for _, prefix := range []string{"Subsystem", "Namespace"} {
		if options[prefix] != nil {
			names = product(options[prefix], "_", names)
		}
	}
	return names
}

// routes finds the patterns of a ServeMux, and the paths that api and its internal packages compare with.
func (s scanner) routes(n ast.Node) bool {
	kind := "route server"
	if strings.HasPrefix(relative(s.Package), "agent") {
		kind = "route agent"
	}
	var compared []ast.Expr
	switch n := n.(type) {
	case *ast.CallExpr:
		if f := typeutil.StaticCallee(s.TypesInfo, n); f != nil && strings.HasPrefix(f.FullName(), "(*net/http.ServeMux).Handle") {
			s.add(kind, urlPath, s.values(n.Args[0]))
		}
	case *ast.CaseClause:
		compared = n.List
	case *ast.BinaryExpr:
		if n.Op == token.EQL {
			compared = []ast.Expr{n.Y}
		}
	}
	if path := relative(s.Package); path == "api" || strings.HasPrefix(path, "api/internal/") {
		for _, e := range compared {
			s.add(kind, urlPath, s.values(e))
		}
	}
	return true
}
