package testenv

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

func TestWhichTestsRun(t *testing.T) {
	Long(t)
	const (
		gate  = "go test -v -vet=off -count=1 ./scripts/testenv/testdata/lengths"
		plain = "GOFLAGS=${GOFLAGS/-short=false/} " + gate // the other flags stay, for the build cache
		all   = "Short Slow Long"
	)
	passed := regexp.MustCompile(`--- PASS: Test(\w+)`)
	for _, c := range []struct {
		name, command, want string
		hints               int
	}{
		{"plain", plain, "Short", 2},
		{"with a timeout", plain + " -timeout 1h", "Short", 2},
		{"with a pattern to skip", plain + " -skip Short", "Slow", 1},
		{"short", plain + " -short", "Short Slow", 1},
		{"not short", plain + " -short=false -timeout=0", all, 0},
		{"named", plain + " -run 'Slow|Long'", "Slow Long", 0},
		{"with the package's flag", plain + " -seeds 2", all, 0},
		{"compiled", plain + ` -c -o "$BINARY" && "$BINARY" -test.v`, all, 0},
		{"long tier", gate, all, 0},
		{"short tier", gate + " -short", "Short Slow", 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			cmd := exec.Command("bash", "-c", "cd ../.. && . scripts/tools/tiers/goenv && "+c.command)
			cmd.Env = append(os.Environ(), "BINARY="+t.TempDir()+"/lengths.test")
			out, err := cmd.CombinedOutput()
			if err != nil {
				t.Fatalf("%v\n%s", err, out)
			}
			var ran []string
			for _, match := range passed.FindAllStringSubmatch(string(out), -1) {
				ran = append(ran, match[1])
			}
			if strings.Join(ran, " ") != c.want || strings.Count(string(out), howToRun) != c.hints {
				t.Errorf("want the tests %q, and %d hints for the others:\n%s", c.want, c.hints, out)
			}
		})
	}
}
