// Package check holds the tests of rules that no single package can keep.
package check

import (
	"encoding/json"
	"errors"
	"io"
	"os/exec"
	"path"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/shepherd-project/shepherd/"

// order is the project's layout. A package belongs to the longest of these paths that contains it. It imports only
// packages of its own path and of later ones.
var order = strings.Fields(`
	cmd
	scripts
	cluster/server cluster/backup cluster/health cluster/join cluster/consensus cluster/internal
	cluster/port cluster/storage cluster/seal cluster/pki cluster/simnet
	controllers
	agent/simnode agent agent/internal
	agent/ingress agent/volume agent/network agent/image agent/runtime agent/upstream agent/host
	api/apiserver api/admission api/openapi api/index api/resource
	api/ingress api/volume api/wire api/base
	fsm`)

// against are the imports that may run against that order. Only tests have them.
var against = map[string][]string{
	"...":                     {"scripts/testenv"},
	"cluster/storage":         {"cluster/internal/snapshottest"},
	"cluster/health/recorder": {"cluster/backup"},
}

// narrow are the packages that may import less than the order allows, because they must stay pure or small, or
// run on other machines than the servers. All of them may import api/base and their own packages.
var narrow = map[string][]string{
	"agent/...":                   {"api/ingress/...", "api/volume/...", "api/wire/..."},
	"agent/host/confine":          {},
	"agent/internal/podplan":      {"agent/runtime", "agent/internal/podspec", "api/wire"},
	"agent/network/dns/responder": {"agent/host/confine"},
	"agent/runtime/cgroup":        {},
	"agent/runtime/shim":          {"agent/runtime/cgroup", "agent/host/mounts"},

	"api/admission/builtin": {"api/index", "api/resource", "api/ingress/...", "api/volume/...", "api/wire/...", "fsm"},
	"api/ingress/...":       {"api/wire/..."},
	"api/volume/...":        {"api/wire/..."},
	"api/wire/...":          {},
	"api/base/...":          {},

	"cluster/consensus/...":               {"cluster/...", "api/wire", "api/wire/rpc", "fsm"},
	"cluster/consensus/internal/election": {"cluster/internal/quorum", "api/wire"},
	"cluster/health/findings/...": {
		"api/resource", "api/ingress/...", "api/volume/...", "api/wire/...",
		"controllers/scheduler", // it predicts that pure package
	},
	"cluster/health/notify/internal/plan": {},

	"controllers/...":       {"api/...", "fsm"},
	"controllers/scheduler": {"api/resource", "api/volume/...", "api/wire/...", "fsm"},
}

// placeOf returns a package's index in order, or -1.
func placeOf(pkg string) int {
	for ; pkg != "."; pkg = path.Dir(pkg) {
		if place := slices.Index(order, pkg); place >= 0 {
			return place
		}
	}
	return -1
}

func TestImportEdges(t *testing.T) {
	for pkg, imports := range packages(t) {
		place := placeOf(pkg)
		if place < 0 || (order[place] == "agent" && pkg != "agent") {
			t.Errorf("package %s has no place in the design: move it into a folder of the order in this test", pkg)
			continue
		}
		for _, imported := range imports {
			if matchesAny(slices.Concat(against["..."], against[pkg]), imported) {
				continue
			}
			if placeOf(imported) < place {
				t.Errorf("%s imports %s, which is above it: move what both need into a lower package", pkg, imported)
			}
			if matches("agent/...", imported) && !matchesAny([]string{"agent/...", "cmd/...", "scripts/..."}, pkg) {
				t.Errorf("%s imports %s, but servers know agents only through package api", pkg, imported)
			}
			for pattern, allowed := range narrow {
				if matches(pattern, pkg) && !matchesAny(append(allowed, pattern, "api/base/..."), imported) {
					t.Errorf("%s imports %s, but %s must stay pure or small", pkg, imported, pattern)
				}
			}
		}
	}
}

func matchesAny(patterns []string, pkg string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool { return matches(pattern, pkg) })
}

func matches(pattern, pkg string) bool {
	if pattern == "..." {
		return true
	}
	if base, ok := strings.CutSuffix(pattern, "/..."); ok {
		return pkg == base || strings.HasPrefix(pkg, base+"/")
	}
	return pattern == pkg
}

// The shim is in every pod: what it links, every pod pays for. The responder
// reads what strangers send.
func TestSmallProgramsAreLean(t *testing.T) {
	for _, program := range []string{"cmd/shepherd-shim", "cmd/shepherd-dns"} {
		out, err := exec.Command("go", "list", "-deps", module+program).Output()
		if err != nil {
			t.Fatal(explain(err))
		}
		for _, dep := range strings.Fields(string(out)) {
			if strings.HasPrefix(dep, "k8s.io/") || dep == "net/http" || dep == "crypto/tls" {
				t.Errorf("%s links %s", program, dep)
			}
		}
	}
}

// The clients and informers of client-go would double the time to link each controller's tests.
func TestControllersLinkNoClientset(t *testing.T) {
	out, err := exec.Command("go", "list", "-deps", "-test", module+"controllers/internal/...").Output()
	if err != nil {
		t.Fatal(explain(err))
	}
	if deps := strings.Fields(string(out)); slices.Contains(deps, "k8s.io/client-go/kubernetes") || !slices.Contains(deps, module+"api/admission/builtin") {
		t.Error("a package in controllers/internal links k8s.io/client-go/kubernetes, or the list of its packages is wrong")
	}
}

// What only simulates, and all of scripts, is linked by tests and by nothing that is installed.
func TestProgramsLinkNoSimulation(t *testing.T) {
	out, err := exec.Command("go", "list", "-deps", module+"cmd/...").Output()
	if err != nil {
		t.Fatal(explain(err))
	}
	if deps := strings.Fields(string(out)); slices.Contains(deps, module+"cluster/simnet") || slices.Contains(deps, module+"cluster/pki/pkitest") ||
		slices.Contains(deps, module+"controllers/internal/plantest") || !slices.Contains(deps, module+"cluster/consensus") {
		t.Error("a program links cluster/simnet, cluster/pki/pkitest or controllers/internal/plantest, or the list of its packages is wrong")
	}
	for _, dep := range strings.Fields(string(out)) {
		if strings.HasPrefix(dep, module+"scripts/") || dep == module+"cluster/internal/looptest" ||
			dep == module+"cluster/internal/snapshottest" ||
			dep == module+"agent/upstream/agenttest" || dep == module+"agent/simnode" || dep == module+"agent/volume/replicas/drbdsim" {
			t.Errorf("a program links %s, which only tests may import", dep)
		}
	}
}

// packages returns the project's packages with the project's packages that
// each imports, tests included.
func packages(t *testing.T) map[string][]string {
	t.Helper()
	cmd := exec.Command("go", "list", "-json=ImportPath,Imports,TestImports,XTestImports", module+"...")
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(explain(err))
	}
	found := map[string][]string{}
	dec := json.NewDecoder(strings.NewReader(string(out)))
	for {
		var p struct {
			ImportPath                         string
			Imports, TestImports, XTestImports []string
		}
		if err := dec.Decode(&p); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		name := strings.TrimPrefix(p.ImportPath, module)
		found[name] = nil
		for _, i := range slices.Concat(p.Imports, p.TestImports, p.XTestImports) {
			if rest, ours := strings.CutPrefix(i, module); ours && rest != name && !slices.Contains(found[name], rest) {
				found[name] = append(found[name], rest)
			}
		}
	}
	if len(found) < 10 {
		t.Fatalf("go list found %d packages", len(found))
	}
	return found
}

func explain(err error) string {
	var exit *exec.ExitError
	if errors.As(err, &exit) {
		return string(exit.Stderr)
	}
	return err.Error()
}
