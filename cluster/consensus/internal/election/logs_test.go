package election

import (
	"strings"
	"testing"
)

// logOf is the report of a voter whose log ends with a committed entry.
func logOf(name string, term, index uint64, edits ...func(*LogReport)) LogReport {
	r := LogReport{ID: name + "-id", Name: name, Last: LogPosition{term, index}, Committed: Entry{Index: index, Term: term}, CanLead: true}
	for _, edit := range edits {
		edit(&r)
	}
	return r
}

func isOld(r *LogReport)    { r.Old = true }
func isForked(r *LogReport) { r.Forked = true }

func TestHasCommittedBeyond(t *testing.T) {
	tail := func(r *LogReport) { r.Last = LogPosition{6, 120} }
	noTerm := func(r *LogReport) { r.Committed.Term = 0 }
	for name, test := range map[string]struct {
		report LogReport
		last   LogPosition
		want   bool
	}{
		"a shorter log":                   {logOf("a", 5, 100), LogPosition{5, 99}, true},
		"a long tail of an earlier term":  {logOf("a", 5, 100), LogPosition{4, 200}, true},
		"the same log":                    {logOf("a", 5, 100), LogPosition{5, 100}, false},
		"only uncommitted entries differ": {logOf("a", 5, 100, tail), LogPosition{5, 100}, false},
		"a shorter log of a later term":   {logOf("a", 5, 100), LogPosition{9, 50}, false},
		"another history":                 {logOf("a", 5, 100, isForked), LogPosition{5, 99}, false},
		"no committed term":               {logOf("a", 5, 100, tail, noTerm), LogPosition{5, 99}, true},
		"no report":                       {LogReport{}, LogPosition{}, false},
	} {
		if got := test.report.HasCommittedBeyond(test.last); got != test.want {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}

// A report must never refuse a log that has its committed entry. Nor may two reports refuse each other's logs, even
// if they are of different histories.
func TestReportsBlockNoElection(t *testing.T) {
	var positions []LogPosition
	for n := range uint64(16) {
		positions = append(positions, LogPosition{n / 4, n % 4})
	}
	includes := func(last, entry LogPosition) bool { return last.Term >= entry.Term && last.Index >= entry.Index }
	var reports []LogReport
	for _, last := range positions {
		for _, committed := range positions {
			if includes(last, committed) {
				reports = append(reports, LogReport{Last: last, Committed: Entry{Term: committed.Term, Index: committed.Index}})
			}
		}
	}
	for _, a := range reports {
		for _, b := range reports {
			hasEntry := includes(b.Last, LogPosition{a.Committed.Term, a.Committed.Index})
			if a.HasCommittedBeyond(b.Last) && (hasEntry || b.HasCommittedBeyond(a.Last)) {
				t.Fatalf("%+v refuses %+v", a, b)
			}
		}
	}
}

func TestObstacle(t *testing.T) {
	three, five := []string{"a", "b", "c"}, []string{"a", "b", "c", "d", "e"}
	a, b, c := logOf("a", 2, 10), logOf("b", 2, 10), logOf("c", 3, 20)
	oldA := logOf("a", 2, 10, isOld)
	for name, test := range map[string]struct {
		logs Logs
		want string // the end of the obstacle
		lost bool
	}{
		"no old log":            {logs: Logs{Voters: three, Reports: []LogReport{a}}},
		"the old log is needed": {logs: Logs{Voters: three, Reports: []LogReport{oldA, c}}, want: "all voters respond. Start b."},
		"two of three suffice":  {logs: Logs{Voters: three, Reports: []LogReport{oldA, b, c}}},
		"three of five suffice": {logs: Logs{Voters: five, Reports: []LogReport{oldA, b, c, logOf("d", 3, 20)}}},
		"two of five do not":    {logs: Logs{Voters: five, Reports: []LogReport{oldA, b, c}}, want: "Start d, e."},
		"nor with a non-voter":  {logs: Logs{Voters: five, Reports: []LogReport{oldA, b, c, logOf("x", 3, 20)}}, want: "Start d, e."},
		"the old log is the newest": {
			logs: Logs{Voters: five, Reports: []LogReport{a, b, logOf("c", 3, 20, isOld), logOf("d", 2, 10)}}, want: "Start e.",
		},
		"a minority has another history": {logs: Logs{Voters: three, Reports: []LogReport{a, b, logOf("c", 3, 20, isForked)}}},
		"two histories":                  {logs: Logs{Voters: three, Reports: []LogReport{a, logOf("c", 3, 20, isForked)}}, want: "other writes since. Start b."},

		"a quorum lacks a reported entry": {
			logs: Logs{Voters: three, Reports: []LogReport{a, b}, Ahead: c},
			want: "the data of a or b is an older copy: c has reported later writes. Start c.",
		},
		"a minority lacks it": {logs: Logs{Voters: three, Reports: []LogReport{a, logOf("x", 2, 10)}, Ahead: c}},
		"a peer has it":       {logs: Logs{Voters: three, Reports: []LogReport{a, logOf("b", 3, 20)}, Ahead: c}},
		"its sender has another history": {
			logs: Logs{Voters: three, Reports: []LogReport{a, b, logOf("c", 3, 20, isForked)}, Ahead: c},
		},
		"its sender joined later": {
			logs: Logs{Voters: three, Reports: []LogReport{a, b, logOf("c", 2, 10)}, Ahead: logOf("x", 3, 20)}, want: "Start x.",
		},
		"its sender was rolled back, and another may have it": {
			logs: Logs{Voters: three, Reports: []LogReport{a, logOf("c", 2, 10)}, Ahead: c}, want: "Start b.",
		},
		"all were rolled back": {
			logs: Logs{Voters: three, Reports: []LogReport{a, b, logOf("c", 2, 10)}, Ahead: c}, want: "wait for the election.", lost: true,
		},
		"its sender was wiped": {
			logs: Logs{Voters: three, Reports: []LogReport{a, logOf("b", 2, 10, func(r *LogReport) { r.Empty = []string{"c"} })}, Ahead: c},
			want: "wait for the election.", lost: true,
		},
	} {
		t.Run(name, func(t *testing.T) {
			obstacle, advice := test.logs.Obstacle(), test.logs.Advice()
			waits := test.want != ""
			if !strings.HasSuffix(obstacle, test.want) || strings.Contains(obstacle, OlderCopy) != waits || strings.Contains(obstacle, "recover") {
				t.Errorf("the obstacle is %q, want one that ends with %q", obstacle, test.want)
			}
			if !strings.HasPrefix(advice, obstacle) || strings.Contains(advice, "shepherd recover") != waits {
				t.Errorf("the advice is %q", advice)
			}
			if lost := test.logs.AheadIsLost(); lost != test.lost {
				t.Errorf("the reported entry is lost: %v, want %v", lost, test.lost)
			}
		})
	}
}

func TestEqualLogsAdviseOneServer(t *testing.T) {
	a := LogReport{ID: "a1", Name: "a", Last: LogPosition{2, 134}, Old: true}
	b := LogReport{ID: "b1", Name: "b", Last: LogPosition{2, 134}, Old: true}
	for _, reports := range [][]LogReport{{a, b}, {b, a}} {
		if advice := (Logs{Voters: []string{"a", "b", "c"}, Reports: reports}).Advice(); !strings.Contains(advice, "`shepherd recover` on a,") {
			t.Errorf("%s advises: %s", reports[0].Name, advice)
		}
	}
}
