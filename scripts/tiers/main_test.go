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
	all := testResults{passed: map[string]bool{}, skipped: map[string]bool{"fsm.TestX": true}}
	absent := func() []string { return missing(&all, everything) }
	for _, c := range criteria {
		for _, r := range c.tests {
			all.passed[r] = true
		}
	}
	for _, r := range required {
		all.passed[r] = true
	}
	t.Setenv("CI", "")
	if p := absent(); len(p) != 0 {
		t.Fatalf("on a laptop: %v", p)
	}
	t.Setenv("CI", "true")
	if p := absent(); len(p) != 1 || !strings.Contains(p[0], "fsm.TestX") {
		t.Fatalf("in CI: %v", p)
	}
	delete(all.passed, required[0])
	if p := absent(); len(p) != 2 {
		t.Fatalf("with a required test missing: %v", p)
	}
	delete(all.passed, criteria[0].tests[0])
	if p := absent(); len(p) != 3 {
		t.Fatalf("with the proof of a criterion missing: %v", p)
	}
	if problems := missing(&all, []tier{{args: []string{"-run=^TestX$", "./" + strings.Split(required[0], ".")[0]}}}); len(problems) != 1 {
		t.Fatalf("of a package that is tested in part: %v", problems)
	}
}
