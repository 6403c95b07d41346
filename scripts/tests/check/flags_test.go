package check

import (
	"os"
	"os/exec"
	"regexp"
	"slices"
	"testing"
)

// With other flags than those of `make build`, the tests would compile everything a second time.
func TestTestsCompileAsTheBuildDoes(t *testing.T) {
	flag := regexp.MustCompile(`-gcflags=[^=]+=-[^' ]+( -[a-z]\b)*`)
	flagsOf := func(command string) []string {
		cmd := exec.Command("bash", "-c", command)
		cmd.Dir, cmd.Env = "../../..", []string{"PATH=" + os.Getenv("PATH")}
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", command, err, out)
		}
		return flag.FindAllString(string(out), -1)
	}
	build, tests := flagsOf("make -n build"), flagsOf(`. scripts/tools/tiers/goenv && echo "$GOFLAGS"`)
	if len(build) == 0 || !slices.Equal(build, tests) {
		t.Errorf("the Makefile has\n%q\nand scripts/tools/tiers/goenv has\n%q", build, tests)
	}
	if image := flagsOf("make -n image"); !slices.Equal(image, slices.Repeat(build, 2)) {
		t.Errorf("the two go commands of `make image` have\n%q\nand `make build` has\n%q", image, build)
	}
}
