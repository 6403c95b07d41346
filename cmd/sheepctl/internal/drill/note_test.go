package drill

import (
	"fmt"
	"strings"
	"testing"
)

func TestTheNoteNamesWhereADrillHasFailed(t *testing.T) {
	drill := func(failsOn string) *Report {
		var rounds []*Report
		for _, machine := range []string{"a", "b", "c", "d"} {
			round := &Report{Passed: machine != failsOn}
			round.Fault.Name, round.Fault.Victim = "unplug", machine
			if !round.Passed {
				round.Failures = []Failure{{"late", "it took too long"}}
			}
			rounds = append(rounds, round)
		}
		return worst(rounds)
	}
	interrupted, stopped := drill(""), drill("")
	interrupted.cutShort("only 4 of 5 machines were tested", errRefused)
	stopped.cutShort("only 4 of 5 machines were tested", errInterrupted)
	for want, report := range map[string]*Report{
		"unplug drill passed on a, b, c, d":                            drill(""),
		"unplug drill failed (late) on d":                              drill("d"),
		"unplug drill failed (incomplete) after passing on a, b, c, d": interrupted,
		"unplug drill stopped after passing on a, b, c, d":             stopped,
	} {
		if got := report.note(0); got.Message != want || got.Failed != strings.Contains(want, "failed") {
			t.Errorf("got %+v, want %q", got, want)
		}
	}
}

func TestTheNoteNamesWhoHasLostTheTime(t *testing.T) {
	site := []*Target{{Kind: "site", URL: "https://shop.test/?key=secret", LostMillis: 1431}}
	for want, report := range map[string]*Report{
		"1.431 s: the longest interruption was that of the site shop.test; writes paused for 20 ms": {GapMillis: 20, Targets: site},
		"2 s: the longest interruption was that of writes; writes paused for 2000 ms":               {GapMillis: 2000, Targets: site},
	} {
		if note := report.note(0); fmt.Sprint(*note.LostSeconds, " s: ", note.Detail) != want {
			t.Errorf("got %v s: %s, want %s", *note.LostSeconds, note.Detail, want)
		}
	}
}
