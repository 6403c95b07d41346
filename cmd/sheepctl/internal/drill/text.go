package drill

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/api/base/input"
)

// line is one row of evidence, in the text and in the HTML report.
type line struct{ Name, Text string }

// String is the report as text.
func (r *Report) String() string {
	if len(r.Machines) > 0 {
		return r.machinesText()
	}
	var lines []line
	for _, round := range r.Rounds {
		lines = append(lines, line{fmt.Sprint("round ", round.Round), round.summary()})
	}
	if len(r.Rounds) > 0 {
		lines = append(lines, line{"all rounds", r.spread()}, line{"worst round", fmt.Sprint(r.Round, ", shown below\n")})
	}
	return format(slices.Concat(lines, r.rows(), []line{{"checked", scope}, {"verdict", r.verdict() + "\n"}}))
}

func format(lines []line) string {
	w := &strings.Builder{}
	for _, l := range lines {
		fmt.Fprintf(w, "\n%-17s %s", l.Name, l.Text)
	}
	return w.String()
}

// summary is one round in one line.
func (r *Report) summary() string {
	text := fmt.Sprintf("%s: gap %d ms, read gap %d ms", r.Fault.Victim, r.GapMillis, r.ReadGapMillis)
	if last := r.lastFailedMillis(); last != nil {
		text += ", last failed request at " + humanMillis(*last)
	}
	if restored := r.restoredMillis(); restored != nil {
		text += ", all replicas Ready at " + humanMillis(*restored)
	}
	if n := len(r.UnplannedElections); n > 0 {
		text += fmt.Sprintf(", unplanned elections: %d", n)
	}
	return text + ", " + r.verdict()
}

func (r *Report) verdict() string {
	if r.Passed {
		return "passed"
	}
	if r.Stopped {
		return "stopped"
	}
	if len(r.Failures) == 1 && r.unverifiedSites() != "" {
		return "unverified"
	}
	return "FAILED"
}

// spread needs Rounds.
func (r *Report) spread() string {
	var gaps []int64
	for _, round := range r.Rounds {
		gaps = append(gaps, round.GapMillis)
	}
	slices.Sort(gaps)
	n := len(gaps)
	return fmt.Sprintf("write gap: min %d ms, median %d ms, max %d ms", gaps[0], (gaps[(n-1)/2]+gaps[n/2])/2, gaps[n-1])
}

func (r *Report) rows() (lines []line) {
	row := func(name, text string, args ...any) {
		lines = append(lines, line{name, fmt.Sprintf(text, args...)})
	}
	fault := r.Fault.Name + " on " + r.Fault.Victim
	if r.Fault.Server != "" && r.Fault.Node != "" {
		fault += " and its server " + r.Fault.Server
	}
	if r.Fault.Peer != "" {
		fault += " towards " + r.Fault.Peer
	}
	if r.Fault.DurationMillis > 0 {
		fault += fmt.Sprintf(" for %g s", float64(r.Fault.DurationMillis)/1000)
	}
	row("fault", "%s (%s)", fault, r.Fault.Nature())
	row("leader before", "%s (term %d)", r.Before.Name, r.Before.Term)
	row("leader now", "%s (term %d)", cmp.Or(r.After.Name, "none"), max(r.After.Term, r.Before.Term))
	for _, e := range r.Timeline.Events {
		if e.Kind != eventFault && e.label() != "" {
			row("  at "+human(e.Time.Sub(r.FaultTime)), "%s", e.label())
		}
	}
	row("elections", "%s", r.describeElections())
	row("acknowledged", "%d writes (%d more failed or got no response)", r.Acknowledged, r.Unacknowledged)
	for _, f := range r.FailedWrites {
		row("  failed at "+f.Server, "%s", r.explainFailedWrites(f))
	}
	row("gap", "%d ms without an acknowledgement", r.GapMillis)
	row("read gap", "%d ms without a successful read", r.ReadGapMillis)
	lines = append(lines, r.diskRows()...)
	row("history", "%s (%d reads and %d writes of one object, checked with porcupine)", r.History.Result, r.History.Reads, r.History.Writes)
	for _, w := range r.Watches {
		row("watch from "+w.Server, "%d events, %d missed, %d out of order; reconnects: %d, gap %d ms%s", w.Events, w.Missed, w.Disordered, w.Resumed, w.GapMillis, strings.TrimSuffix("; "+w.Error, "; "))
	}
	for i, p := range r.Probes {
		row(fmt.Sprint("probe ", i+1), "%s: %d of %d requests failed, gap %d ms", p.URL, p.Failed, p.Requests, p.GapMillis)
		if p.LastFailedMillis != nil {
			row("  last failed", "request began at %s", humanMillis(*p.LastFailedMillis))
		}
		if p.Stalled > 0 {
			row("  stalled", "%d more requests succeeded only after %v or longer", p.Stalled, stallTime)
		}
		if p.RedirectsTo != "" {
			row("  redirects to", "%s", p.RedirectsTo)
		}
	}
	for _, t := range r.Targets {
		if t.NameProblem != "" {
			row("wrong name", "%s", t.nameWarning())
		}
		lines = append(lines, t.row())
	}
	lines = append(lines, r.unplugRows()...)
	if p := r.NewPod; p.Image == "" || p.Error != "" {
		row("new pod", "%s", cmp.Or(p.Error, "not measured: name an image with --pod-image"))
	} else {
		row("new pod", "running after %d ms (%d ms before the fault and the load)", p.Millis, p.BeforeMillis)
	}
	for _, s := range r.Servers {
		if s.Down || s.Error != "" {
			row(s.Name, "not read: %s", cmp.Or(s.Error, "down since the fault; bring it back"))
			continue
		}
		row(s.Name, "%d lost, %d doubled", len(s.Lost), len(s.Doubled))
		for _, number := range s.Lost {
			row("  LOST", "%s", number)
		}
		for _, number := range s.Doubled {
			row("  DOUBLED", "%s", number)
		}
	}
	if r.Pods.Error != "" {
		row("pods restarted", "unknown: %s", r.Pods.Error)
	} else {
		row("pods restarted", "%d of %d", len(r.Pods.Restarted), r.Pods.Checked)
	}
	for _, p := range r.Pods.Restarted {
		row("  RESTARTED", "%s: %s", p.Name, p.Reason)
	}
	for _, p := range r.Pods.Unrelated {
		row("not counted", "%s: %s", p.Name, p.Reason)
	}
	return append(lines, r.findingRows()...)
}

func (t *Target) row() line {
	if t.NotProbed != "" {
		return line{"not probed", t.name() + ": " + t.NotProbed}
	}
	text := t.URL
	if t.Address != "" {
		text += " at " + t.Address
	}
	if t.OnlyConnected {
		text += " (connections only)"
	} else if t.Guarded {
		text += " (checked behind its guard)"
	}
	if t.PrivateCA {
		text += " (private CA)"
	}
	text += fmt.Sprintf(": %d of %d requests failed, %s lost", t.Failed, t.Requests, humanMillis(t.LostMillis))
	switch {
	case t.slow:
		text += "; STAYED SLOW"
	case t.Down:
		text += "; STAYED DOWN"
	}
	return line{t.Kind, text}
}

// unplugRows say how the cluster judged the victim, and what became of its workloads.
func (r *Report) unplugRows() (lines []line) {
	if !losesMachine(r.Fault.Name) {
		return nil
	}
	if len(r.Probes) == 0 && !slices.ContainsFunc(r.Targets, func(t *Target) bool { return t.Kind == kindSite && t.NotProbed == "" }) {
		lines = append(lines, line{"failed requests", "not measured: publish a site, or name a URL with --probe"})
	}
	if r.Fault.Node == "" {
		return lines
	}
	var verdicts []string
	for _, v := range r.NodeVerdicts {
		verdicts = append(verdicts, fmt.Sprintf("%s at %s", v.Verdict, humanMillis(v.Millis)))
	}
	lines = append(lines, line{"node verdict", cmp.Or(strings.Join(verdicts, ", "), "none: the fault was too short, early failover is off, or too few machines observe the node")})
	if len(r.Replicas) == 0 {
		lines = append(lines, line{"replicas", "none ran on " + r.Fault.Node})
	}
	for _, w := range r.Replicas {
		text := fmt.Sprintf("%s %s: %d Ready", w.Kind, w.Name, w.Before)
		for _, c := range w.Changes {
			text += fmt.Sprintf(", %d at %s", c.Ready, humanMillis(c.Millis))
		}
		switch {
		case w.RestoredMillis == nil:
			text += "; NOT RESTORED"
		case w.Replaced:
			text += "; replaced after " + humanMillis(*w.RestoredMillis)
		default:
			text += "; not replaced, back with the machine"
		}
		lines = append(lines, line{"replicas", text})
		if w.Needed > 0 {
			millis, _ := w.shortage(r.endMillis())
			text = fmt.Sprintf("it needs %d Ready, and had fewer for %s. %s", w.Needed, humanMillis(millis), electionNote)
			lines = append(lines, line{"  members", text})
		}
	}
	return lines
}

func humanMillis(n int64) string { return human(time.Duration(n) * time.Millisecond) }

// explainFailedWrites says why writes may fail in a drill that passes.
func (r *Report) explainFailedWrites(f FailedWrites) string {
	if f.Server == cmp.Or(r.Fault.Server, r.Fault.Victim) {
		return fmt.Sprintf("%d, as expected: the drill's writers keep sending to the victim, and do not retry elsewhere", f.Count)
	}
	return fmt.Sprintf("%d, which the drill does not retry; the last error was: %s", f.Count, input.OneLine(f.Error))
}
