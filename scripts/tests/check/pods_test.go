package check

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path"
	"slices"
	"strings"
	"testing"
)

// podHome is the one file that says what a pod's claims are, and when it has finished or is ready.
const podHome = "api/wire/pod.go"

// ownPodReadings are the other files and packages that may spell these out.
var ownPodReadings = []string{
	"api/resource/internal/podspec/volume.go", // it validates the field
}

func TestPodReadingsHaveOneHome(t *testing.T) {
	for file, text := range productSources(t) {
		exempt := slices.ContainsFunc(ownPodReadings, func(p string) bool { return p == file || matches(p, path.Dir(file)) })
		if exempt || file == podHome {
			continue
		}
		for _, use := range copiedPodReadings(t, text) {
			t.Errorf("%s has its own reading of a pod: use %s", file, use)
		}
	}
}

func TestCopiedPodReadingsAreFound(t *testing.T) {
	for code, want := range map[string]string{
		"_ = a == corev1.PodFailed || b || a == corev1.PodSucceeded":            useFinished,
		"_ = a != corev1.PodSucceeded && a != corev1.PodFailed":                 useFinished,
		"switch a { case corev1.PodSucceeded, corev1.PodFailed: }":              useFinished,
		`_ = "status.phase!=Succeeded,status.phase!=Failed"`:                    useFinished,
		"_ = c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue":     useReady,
		"if c.Type == corev1.PodReady { _ = c.Status == corev1.ConditionTrue }": useReady,
		"_ = source.ClaimName":                  useClaims,
		"_ = ephemeral.VolumeClaimName(pod, v)": useClaims,

		"switch a { case corev1.PodSucceeded: ; case corev1.PodFailed: }":    "",
		"_ = Condition{Type: corev1.PodReady, Status: corev1.ConditionTrue}": "",
		"_ = Source{ClaimName: volume.ClaimName(pod, v)}":                    "",
	} {
		if got := strings.Join(copiedPodReadings(t, "package p; func f() { "+code+" }"), ", "); got != want {
			t.Errorf("%s: got %q, want %q", code, got, want)
		}
	}
}

const (
	useFinished = "wire.PodFinished or wire.PodActive"
	useReady    = "wire.PodReady, or resource.Healthy to leave out terminating pods"
	useClaims   = "wire.PodClaims, wire.PersistentClaims or wire.VolumeClaim"
)

// copiedPodReadings returns the functions that a Go file should use in place of its own code.
func copiedPodReadings(t *testing.T, source string) (uses []string) {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), "", source, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	called := map[ast.Expr]bool{}
	for n := range ast.Preorder(file) {
		switch n := n.(type) {
		case *ast.BinaryExpr:
			if names := comparedIn(n, token.EQL, token.NEQ); names["PodSucceeded"] && names["PodFailed"] {
				uses = append(uses, useFinished)
			}
		case *ast.CaseClause:
			if hasName(n.List, "PodSucceeded") && hasName(n.List, "PodFailed") {
				uses = append(uses, useFinished)
			}
		case *ast.BasicLit:
			if strings.Contains(n.Value, "phase!=Succeeded") {
				uses = append(uses, useFinished)
			}
		case *ast.FuncDecl:
			if names := comparedIn(n, token.EQL); names["PodReady"] && names["ConditionTrue"] {
				uses = append(uses, useReady)
			}
		case *ast.CallExpr:
			called[n.Fun] = true
		case *ast.SelectorExpr:
			if n.Sel.Name == "VolumeClaimName" || n.Sel.Name == "ClaimName" && !called[n] {
				uses = append(uses, useClaims)
			}
		}
	}
	slices.Sort(uses)
	return slices.Compact(uses)
}

// comparedIn returns the qualified names that are operands of these operators, without their packages.
func comparedIn(root ast.Node, operators ...token.Token) map[string]bool {
	names := map[string]bool{}
	for n := range ast.Preorder(root) {
		if e, ok := n.(*ast.BinaryExpr); ok && slices.Contains(operators, e.Op) {
			names[selectedName(e.X)] = true
			names[selectedName(e.Y)] = true
		}
	}
	return names
}

func hasName(list []ast.Expr, name string) bool {
	return slices.ContainsFunc(list, func(e ast.Expr) bool { return selectedName(e) == name })
}

func selectedName(e ast.Expr) string {
	if selector, ok := e.(*ast.SelectorExpr); ok {
		return selector.Sel.Name
	}
	return ""
}
