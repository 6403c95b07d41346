package main

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

const bubbles = "./testdata/bubbles"

// TestMain stands in for the program when go test calls it.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == eachCommand {
		main()
		return
	}
	os.Exit(m.Run())
}

func simTest(t *testing.T, args ...string) (string, error) {
	t.Helper()
	testenv.Long(t)
	var out bytes.Buffer
	err := execute(t.Context(), append([]string{"test"}, args...), &out)
	return out.String(), err
}

func TestRareFailureOfATestReplays(t *testing.T) {
	const seeds = 16
	find := func(pattern, text string) (values []string) {
		for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
			values = append(values, match[1])
		}
		return slices.Sorted(slices.Values(values))
	}
	const traces, failures = `(seed \d+: trace \w+)`, `TestRace with seed (\d+)`
	all, err := simTest(t, fmt.Sprint("-seeds=", seeds), bubbles, "-v", "-run", "Race")
	failed := find(failures, all)
	if err == nil || len(find(traces, all)) != seeds || len(failed) == 0 || len(failed) == seeds {
		t.Fatalf("got %v, want some seeds to fail and others to pass:\n%s", err, all)
	}
	again, _ := simTest(t, fmt.Sprint("-seeds=", seeds), bubbles, "-v", "-run=Race")
	if !slices.Equal(find(traces, again), find(traces, all)) || !slices.Equal(find(failures, again), failed) {
		t.Errorf("two runs differ:\n%s\n%s", all, again)
	}
	const many = 2000
	if out, err := simTest(t, fmt.Sprint("-seeds=", many), bubbles, "-v", "-failfast", "-run=Race"); err == nil || len(find(traces, out)) == many {
		t.Errorf("with -failfast: got %v after %d seeds", err, len(find(traces, out)))
	}
	replays := find(`(?m)^replay: .*go run ./scripts/sim test (.*')\)?$`, all)
	if len(replays) != len(failed) {
		t.Fatalf("got the replay commands %q for the seeds %v", replays, failed)
	}
	words, err := exec.Command("sh", "-c", `printf '%s\n' `+replays[0]).Output()
	if err != nil {
		t.Fatal(err)
	}
	alone, err := simTest(t, strings.Fields(string(words))...)
	if trace := find(traces, alone); err == nil || len(trace) != 1 || !strings.Contains(all, trace[0]) {
		t.Errorf("%s: %v\n%s", replays[0], err, alone)
	}
}

func TestExitOfATestIsItsFailureAndOthersStillRun(t *testing.T) {
	out, err := simTest(t, bubbles, "-json", "-count=1", "-run=Exit|RealTime")
	for action, test := range map[string]string{"fail": "TestExit", "pass": "TestRealTime"} {
		if err == nil || !regexp.MustCompile(`"Action":"`+action+`".*"Test":"`+test+`"`).MatchString(out) {
			t.Errorf("got %v and no %s of %s:\n%s", err, action, test, out)
		}
	}
	if out, err := simTest(t, bubbles, "-run=Race/nothing", "-skip=Race"); err != nil || !strings.Contains(out, "no tests to run") {
		t.Errorf("a test that is skipped: %v\n%s", err, out)
	}
	if _, err := simTest(t, bubbles, "-run=Nothing"); err == nil || !strings.Contains(err.Error(), "no test that matches") {
		t.Errorf("a pattern without a match: %v", err)
	}
}
