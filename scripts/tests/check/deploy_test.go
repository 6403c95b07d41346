package check

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// These commands can destroy a cluster, so a change of one must not reach another.
func TestImportEdgesOfClusterCommands(t *testing.T) {
	const deploy = "cmd/sheepctl/internal/deploy/"
	commands := []string{"up", "upgrade", "reboot", "remove", "restore"}
	// A package may import only those in the rows below its own.
	layers := [][]string{
		commands,
		{"internal/transfer"},
		{"internal/install"},
		{"internal/drain"},
		{"internal/access", "internal/replicated", "internal/restart"},
		{"session"},
		{"clusterfile"},
		{"internal/machine"},
		{"internal/objects", "internal/dialogue"},
	}
	layerOf := func(name string) int {
		return slices.IndexFunc(layers, func(layer []string) bool { return slices.Contains(layer, name) })
	}
	const fixtures = "internal/deploytest" // see TestProgramsLinkNoFixtures
	all := packages(t)
	for _, name := range slices.Concat(layers...) {
		if _, exists := all[deploy+name]; !exists {
			t.Errorf("there is no package %s%s", deploy, name)
		}
	}
	for pkg, imports := range all {
		name, inside := strings.CutPrefix(pkg, deploy)
		layer := layerOf(name)
		if name == fixtures {
			layer = layerOf("internal/access")
		}
		if inside && layer < 0 {
			t.Errorf("package %s has no layer: give it one in this test and in %sdoc.go", pkg, deploy)
			continue
		}
		mayRunCommands := pkg == "cmd/sheepctl" || pkg == "cmd/sheepctl/internal/outages"
		for _, imported := range imports {
			other, isDeploy := strings.CutPrefix(imported, deploy)
			if !isDeploy || other == fixtures {
				continue
			}
			if inside && layerOf(other) <= layer {
				t.Errorf("%s imports %s; move what both need into a package below them", pkg, imported)
			}
			if !inside && !mayRunCommands && slices.Contains(commands, other) {
				t.Errorf("%s imports the command %s", pkg, imported)
			}
		}
	}
}

func TestProgramsLinkNoFixtures(t *testing.T) {
	const deploy = module + "cmd/sheepctl/internal/deploy/"
	out, err := exec.Command("go", "list", "-deps", module+"cmd/sheepctl").Output()
	if err != nil {
		t.Fatal(explain(err))
	}
	deps := strings.Fields(string(out))
	if slices.Contains(deps, deploy+"internal/deploytest") || !slices.Contains(deps, deploy+"session") {
		t.Error("sheepctl links deploytest, or the list of its packages is wrong")
	}
}
