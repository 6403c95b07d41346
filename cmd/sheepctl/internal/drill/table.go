package drill

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/shepherd-project/shepherd/cmd/internal/screen"
)

const kindWrites, kindMember = "API", "member"

// electionNote says what a drill cannot see of a database.
const electionNote = "Its clients may also have waited for its own election"

// Machine is what the loss of one machine cost.
type Machine struct {
	Name string `json:"name"`
	// Result is "passed", "failed", "unverified" or "not tested".
	Result string `json:"result"`
	Losses []Loss `json:"losses,omitempty"`
}

// Loss is for how long a target did not respond, a workload lacked replicas, or no server took writes.
// A set of members has two: one for the time with too few members, and one of the kind "member" for an absence.
type Loss struct {
	Kind   string `json:"kind"`
	Name   string `json:"name"`
	Millis int64  `json:"millis"`
	// Down means that a target stayed down, or that a workload did not get its replicas back.
	Down bool `json:"down,omitempty"`
	// NotProbed is as in Target.
	NotProbed string `json:"notProbed,omitempty"`

	slow bool // as in Target
}

// tabulate takes the rounds of the first machines.
func tabulate(names []string, rounds []*Report) (machines []Machine) {
	for i, name := range names {
		m := Machine{Name: name, Result: "not tested"}
		if i < len(rounds) {
			m.Result, m.Losses = strings.ToLower(rounds[i].verdict()), rounds[i].losses()
		}
		machines = append(machines, m)
	}
	return machines
}

func (r *Report) losses() (losses []Loss) {
	for _, t := range r.Targets {
		losses = append(losses, Loss{t.Kind, t.name(), t.LostMillis, t.Down, t.NotProbed, t.slow})
	}
	for _, p := range r.Probes {
		loss := Loss{Kind: "probe", Name: p.URL, Down: p.Failed > p.Excused}
		if p.Failed+p.Stalled > 0 {
			loss.Millis = p.GapMillis
		}
		losses = append(losses, loss)
	}
	for _, w := range r.Replicas {
		loss := Loss{Kind: w.Kind, Name: w.Name, Millis: r.endMillis(), Down: w.RestoredMillis == nil}
		if w.RestoredMillis != nil {
			loss.Millis = *w.RestoredMillis
		}
		if w.Needed > 0 {
			losses = append(losses, Loss{Kind: kindMember, Name: w.Name, Millis: loss.Millis, Down: loss.Down})
			loss.Millis, loss.Down = w.shortage(r.endMillis())
		}
		losses = append(losses, loss)
	}
	return append(losses, Loss{Kind: kindWrites, Name: "writes", Millis: r.GapMillis, Down: r.Outage != ""})
}

func (r *Report) endMillis() int64 { return r.Timeline.End.Sub(r.FaultTime).Milliseconds() }

func (l Loss) label() string {
	if l.Kind == kindMember {
		return "(a member of " + l.Name + " away)"
	}
	return l.Kind + " " + l.Name
}

func (l Loss) cell() string {
	switch {
	case l.NotProbed != "":
		return "not probed"
	case l.slow:
		return fmt.Sprintf("%.1f SLOW", float64(l.Millis)/1000)
	case l.Down:
		return fmt.Sprintf("%.1f DOWN", float64(l.Millis)/1000)
	}
	return fmt.Sprintf("%.1f", float64(l.Millis)/1000)
}

// table has a column for each machine, and a row for each target and workload. The first row is the header.
func (r *Report) table() [][]string {
	header, results := []string{"seconds lost"}, []string{"result"}
	var subjects []Loss
	cells := map[Loss][]string{}
	for i, m := range r.Machines {
		header, results = append(header, m.Name), append(results, strings.Replace(m.Result, "failed", "FAILED", 1))
		for _, l := range m.Losses {
			subject := Loss{Kind: l.Kind, Name: l.Name}
			if cells[subject] == nil {
				subjects, cells[subject] = append(subjects, subject), slices.Repeat([]string{"-"}, len(r.Machines))
			}
			cells[subject][i] = l.cell()
		}
	}
	// Workloads have no rank.
	rank := map[string]int{kindSite: -4, "probe": -3, kindKubeconfig: -2, kindWrites: -1, kindMember: 1}
	slices.SortFunc(subjects, func(a, b Loss) int {
		return cmp.Or(rank[a.Kind]-rank[b.Kind], cmp.Compare(a.Name, b.Name), cmp.Compare(a.Kind, b.Kind))
	})
	rows := [][]string{header}
	for _, s := range subjects {
		rows = append(rows, append([]string{s.label()}, cells[s]...))
	}
	return append(rows, results)
}

// tableNotes explain the table.
func (r *Report) tableNotes() (lines []line) {
	for _, m := range r.Machines {
		for _, l := range m.Losses {
			if note := (line{"not probed", l.Name + ": " + l.NotProbed}); l.NotProbed != "" && !slices.ContainsFunc(lines, func(o line) bool { return strings.HasPrefix(o.Text, l.Name+": ") }) {
				lines = append(lines, note)
			}
		}
	}
	for _, t := range r.Targets {
		if t.NameProblem != "" {
			lines = append(lines, line{"wrong name", t.nameWarning()})
		}
	}
	if slices.ContainsFunc(r.Rounds, func(round *Report) bool { return len(round.Replicas) > 0 }) {
		lines = append(lines, line{"workloads", "the time until all replicas were Ready again; - means that the machine ran none"})
	}
	isMember := func(l Loss) bool { return l.Kind == kindMember }
	if slices.ContainsFunc(r.Machines, func(m Machine) bool { return slices.ContainsFunc(m.Losses, isMember) }) {
		lines = append(lines, line{"members", "a set loses only the time with too few Ready members. " + electionNote})
	}
	return append(lines, r.slowDiskNotes()...)
}

// machinesText is the table, after the evidence of the machine that failed.
func (r *Report) machinesText() string {
	w := &strings.Builder{}
	if last := r.Rounds[len(r.Rounds)-1]; !last.Passed {
		fmt.Fprintln(w, format(last.rows()))
	}
	fmt.Fprintln(w)
	columns := screen.NewColumns(w, 2)
	for _, row := range r.table() {
		columns.Row(row...)
	}
	_ = columns.Flush() // a Builder does not fail
	return w.String() + format(append(r.tableNotes(), line{"checked", scope}, line{"verdict", r.verdict() + "\n"}))
}
