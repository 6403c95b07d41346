package check

import (
	"cmp"
	"os"
	"regexp"
	"testing"
)

func requirements(t *testing.T, dir string) map[string]string {
	t.Helper()
	text, err := os.ReadFile(dir + "/go.mod")
	if err != nil {
		t.Fatal(err)
	}
	versions := map[string]string{}
	for _, m := range regexp.MustCompile(`(?m)^(?:require |replace \S+ => |\t)(\S+) (v\S+)`).FindAllStringSubmatch(string(text), -1) {
		versions[m[1]] = m[2]
	}
	if len(versions) == 0 {
		t.Fatalf("found no requirement in %s/go.mod", dir)
	}
	return versions
}

// One other version of a basic library makes Go compile Kubernetes or gRPC a second time.
func TestLargeModulesShareTheirDependencies(t *testing.T) {
	ours := requirements(t, "../../..")
	for _, dir := range []string{"benchmarks/throughput/machinery", "benchmarks/throughput/etcdload", "tests/e2e/testdata/manager", "tests/e2e/testdata/gateway", "internal/flux", "internal/writer"} {
		theirs := requirements(t, "../../"+dir)
		for path, version := range theirs {
			want := ours[path]
			if path == "sigs.k8s.io/gateway-api" { // its conformance tests need the types and CRDs of their own release
				want = cmp.Or(theirs[path+"/conformance"], want)
			}
			if want != "" && version != want {
				t.Errorf("scripts/%s requires %s %s: run go get -C scripts/%[1]s %[2]s@%[4]s", dir, path, version, want)
			}
		}
	}
}
