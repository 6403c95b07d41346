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
	if len(o.failed) != 3 || !o.passed["fsm.TestB"] || !o.skipped["fsm.TestC"] || !strings.Contains(out.String(), "not json") {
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

func TestSkipsFailInCI(t *testing.T) {
	plain, short := tier{args: []string{"./api"}}, tier{args: []string{"-short", "./api"}}
	for _, c := range []struct {
		tier            tier
		passed, skipped string
		want            string // in CI
	}{
		{plain, "api.TestA", "api.TestX", "skipped api.TestX"},
		{short, "api.TestA", "api.TestX", "skipped api.TestX"},
		{plain, "api.TestA", allowedSkips[0], ""},
		{short, "api.TestA", "api.TestHelm3", ""},
		{plain, "api.TestHelm4", "api.TestHelm3", "skipped api.TestHelm3"},
		{plain, "", "", "ran no test"},
		{tier{args: []string{"scripts/lint"}}, "", "", ""},
	} {
		o := testResults{passed: map[string]bool{c.passed: true}, skipped: map[string]bool{c.skipped: true}}
		delete(o.passed, "")
		delete(o.skipped, "")
		t.Setenv("CI", "")
		if err := c.tier.checkSkips(o); err != nil {
			t.Errorf("%+v on a laptop: %v", c, err)
		}
		t.Setenv("CI", "true")
		if err := c.tier.checkSkips(o); (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v in CI: %v", c, err)
		}
	}
}

func TestRequiredTestsMustPass(t *testing.T) {
	all := newTestResults()
	absent := func() []string { return missing(&all, everything) }
	for _, c := range criteria {
		for _, r := range c.tests {
			all.passed[r] = true
		}
	}
	for _, r := range required {
		all.passed[r] = true
	}
	if p := absent(); len(p) != 0 {
		t.Fatalf("with all passed: %v", p)
	}
	delete(all.passed, required[0])
	if p := absent(); len(p) != 1 {
		t.Fatalf("with a required test missing: %v", p)
	}
	delete(all.passed, criteria[0].tests[0])
	if p := absent(); len(p) != 2 {
		t.Fatalf("with the proof of a criterion missing: %v", p)
	}
	if problems := missing(&all, []tier{{args: []string{"-run=^TestX$", "./" + strings.Split(required[0], ".")[0]}}}); len(problems) != 0 {
		t.Fatalf("of a package that is tested in part: %v", problems)
	}
}

func TestScheduleFillsItsLanes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tiers := []tier{{lane: waitingB}, {lane: computing}, {lane: busy}, {lane: busy}, {lane: computing}, {lane: busy}}
		takes := []time.Duration{10, 3, 4, 4, 3, 4}
		start, began := time.Now(), make([]time.Duration, len(tiers))
		schedule(tiers, func(i int) {
			began[i] = time.Since(start)
			time.Sleep(takes[i])
		})
		if want := []time.Duration{0, 0, 0, 4, 3, 8}; !slices.Equal(began, want) || time.Since(start) != 12 {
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
