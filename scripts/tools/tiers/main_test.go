package main

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// events are what go test -json says of two packages: in one a test fails, in the
// other one hangs.
const events = `{"Action":"start","Package":"github.com/shepherd-project/shepherd/fsm"}
{"Action":"run","Package":"github.com/shepherd-project/shepherd/fsm","Test":"TestA/x"}
{"Action":"output","Package":"github.com/shepherd-project/shepherd/fsm","Test":"TestA/x","Output":"why it broke\n"}
{"Action":"fail","Package":"github.com/shepherd-project/shepherd/fsm","Test":"TestA/x"}
{"Action":"run","Package":"github.com/shepherd-project/shepherd/fsm","Test":"TestB"}
{"Action":"output","Package":"github.com/shepherd-project/shepherd/fsm","Test":"TestB","Output":"noise\n"}
{"Action":"pass","Package":"github.com/shepherd-project/shepherd/fsm","Test":"TestB"}
{"Action":"output","Package":"github.com/shepherd-project/shepherd/fsm","Test":"TestC","Output":"    c_test.go:7: needs root\n"}
{"Action":"skip","Package":"github.com/shepherd-project/shepherd/fsm","Test":"TestC"}
{"Action":"output","Package":"github.com/shepherd-project/shepherd/fsm","Output":"FAIL\tgithub.com/shepherd-project/shepherd/fsm\t0.1s\n"}
{"Action":"fail","Package":"github.com/shepherd-project/shepherd/fsm"}
{"Action":"run","Package":"github.com/shepherd-project/shepherd/cluster","Test":"TestHangs"}
{"Action":"output","Package":"github.com/shepherd-project/shepherd/cluster","Test":"TestHangs","Output":"waiting for a leader\n"}
{"Action":"output","Package":"github.com/shepherd-project/shepherd/cluster","Output":"SIGQUIT: quit\n"}
{"Action":"fail","Package":"github.com/shepherd-project/shepherd/cluster"}
not json
`

func TestFailuresTellWhy(t *testing.T) {
	o, tier := newTestResults(), tier{args: []string{"-race", "./fsm/...", "./cluster", "-seeds=4"}}
	var out bytes.Buffer
	if err := o.read(tier, strings.NewReader(events), &out); err != nil {
		t.Fatal(err)
	}
	if len(o.failed) != 3 || !o.passed["fsm.TestB"] || o.skipped["fsm.TestC"] != "needs root" || !strings.Contains(out.String(), "not json") {
		t.Fatalf("outcome %+v\n%s", o, out.String())
	}
	for i, want := range [][]string{
		{"fsm.TestA/x", "why it broke", "CGO_ENABLED=1 go test -trimpath ./fsm -run '^TestA$/^x$' -race -seeds='4'"},
		{"cluster.TestHangs, which was running", "waiting for a leader", "./cluster -run '^TestHangs$'"},
		{"cluster\n", "SIGQUIT: quit"},
	} {
		for _, part := range want {
			if text := o.failed[i].String(); !strings.Contains(text, part) || strings.Contains(text, "noise") {
				t.Errorf("failure %d lacks %q, or has more than its own output:\n%s", i, part, text)
			}
		}
	}
}

func TestSilenceIsNoticed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		in, out := io.Pipe()
		var heard []int
		l := &listener{Reader: in, patience: time.Minute, quiet: func(times int) {
			if heard = append(heard, times); times == 2 {
				out.Close()
			}
		}}
		go func() {
			for range 3 { // slow, but alive
				time.Sleep(50 * time.Second)
				fmt.Fprintln(out, "still here")
			}
		}()
		start := time.Now()
		if _, err := io.ReadAll(l); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(start); took != 270*time.Second || !slices.Equal(heard, []int{1, 2}) {
			t.Errorf("ended after %v and %v calls", took, heard)
		}
	})
}

func TestSkipsThatEachGateAccepts(t *testing.T) {
	plain, short := tier{args: []string{"./x"}}, tier{args: []string{"-short", "./x"}}
	for _, c := range []struct {
		tier               tier
		test, reason, want string
	}{
		{plain, "x.TestX", "needs root", "quick"},
		{short, "x.TestX", "needs root", "quick"},
		{plain, "x.TestX", tooLong, "quick"},
		{short, "x.TestX", tooLong, "quick ci all release"},
		{plain, allowedSkips[0], "any", "quick ci all release"},
		{plain, "x.TestX", otherVersion + "1.2.3", "quick ci all"},
		{plain, "", "", ""}, // no test at all
		{lint, "", "", "quick ci all release"},
	} {
		o := testResults{skipped: map[string]string{c.test: c.reason}}
		delete(o.skipped, "")
		accepting := slices.DeleteFunc([]string{"quick", "ci", "all", "release"}, func(g string) bool { return gates[g].check(c.tier, o) != nil })
		if got := strings.Join(accepting, " "); got != c.want {
			t.Errorf("%+v: accepted by %q", c, got)
		}
	}
}

func TestRequiredTestsMustPass(t *testing.T) {
	for _, name := range []string{required[0], criteria[0].tests[0]} {
		o := newTestResults()
		for _, r := range requiredTests() {
			o.passed[r] = r != name
		}
		_, test, _ := strings.Cut(name, ".")
		for flag, want := range map[string]string{
			uncached:        name + " must run, but was not found",
			"-run=" + test:  name + " must run, but was not found",
			"-skip=" + test: "<nil>",
			"-run=^TestX$":  "<nil>",
		} {
			if err := gates["all"].check(tier{args: []string{flag, "./..."}}, o); fmt.Sprint(err) != want {
				t.Errorf("%s: got %v, want %s", flag, err, want)
			}
		}
	}
}

func TestScheduleFillsItsLanes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tiers := []tier{{lane: waitingB}, {lane: computing}, {lane: busy}, {lane: busy}, {lane: computing}, {lane: busy}, {lane: alone}}
		takes := []time.Duration{10, 3, 4, 4, 3, 4, 1}
		start, began := time.Now(), make([]time.Duration, len(tiers))
		schedule(tiers, func(i int) {
			began[i] = time.Since(start)
			time.Sleep(takes[i])
		})
		if want := []time.Duration{0, 0, 0, 4, 3, 8, 12}; !slices.Equal(began, want) || time.Since(start) != 13 {
			t.Errorf("tiers began at %v, want %v; all took %v", began, want, time.Since(start))
		}
	})
}

func TestPackageInTwoTiersIsWholeOnlyWithoutAGap(t *testing.T) {
	for args, want := range map[[2]string]bool{
		{"./a", "./b"}:                        true,
		{"-skip=X ./a", "-run=X ./a/..."}:     true,
		{"-skip=X|Y ./a", "-run=X ./a"}:       false,
		{"-skip=X ./a", "-run=X ./b"}:         false,
		{"-skip=X ./a", "-run=X -skip=Y ./a"}: false,
		{"-skip=X -run=Y ./a", "-run=X ./a"}:  false,
	} {
		if got := whole([]tier{{args: strings.Fields(args[0])}, {args: strings.Fields(args[1])}}, "a"); got != want {
			t.Errorf("%q: got %v", args, got)
		}
	}
}

func TestFailureIsPrintedAtOnceAndClipped(t *testing.T) {
	var printed strings.Builder
	results := newTestResults()
	r := reader{testResults: &results, w: &printed}
	r.fail("fsm.TestLong", []byte("got "+strings.Repeat("x", 10*maxLine)+", want y\nnext\n"), "")
	if got := printed.String(); len(got) > 2*maxLine || !strings.Contains(got, "got x") || !strings.HasSuffix(got, "x, want y\nnext\n") {
		t.Errorf("printed %d bytes: %.100q", len(got), got)
	}
}

func TestSummaryRepeatsTheReason(t *testing.T) {
	log := "    process_test.go:130: server a:\n" + strings.Repeat("        [INFO] a log line\n", 1000)
	f := failure{name: "cmd/shepherd.TestX", output: "    disk_test.go:142: a read: 503\n" + log + "--- FAIL: TestX (1s)\n"}
	if got, want := f.summary(), "FAIL cmd/shepherd.TestX\n    disk_test.go:142: a read: 503\n    process_test.go:130: server a:\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
