package drill

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	historyapi "github.com/shepherd-project/shepherd/cluster/health/history"
)

// RunAndRecord is Run, and adds the verdict to the cluster's history.
func RunAndRecord(ctx context.Context, cfg Config, warnings io.Writer) (*Report, error) {
	began := time.Now()
	report, err := Run(ctx, cfg)
	if report != nil {
		cfg.Cluster.Record(ctx, report.note(time.Since(began)), warnings)
	}
	return report, err
}

// note leaves out the failures' messages and the kill command, because URLs and commands may hold secrets.
func (r *Report) note(took time.Duration) historyapi.Note {
	var victims, failedOn, verdicts []string
	var gap int64
	longest := r
	for _, round := range append([]*Report{r}, r.Rounds...) {
		victims = append(victims, round.Fault.Victim)
		if round.impactMillis() > longest.impactMillis() {
			longest = round
		}
		gap = max(gap, round.GapMillis)
	}
	for _, round := range r.Rounds {
		if !round.Passed {
			failedOn = append(failedOn, round.Fault.Victim)
		}
	}
	for _, failure := range r.Failures {
		verdicts = append(verdicts, failure.Verdict)
	}
	list := func(names []string) string {
		slices.Sort(names)
		return strings.Join(slices.Compact(names), ", ")
	}
	verdict := strings.ToLower(r.verdict())
	if verdict == "failed" {
		verdict += " (" + list(verdicts) + ")"
	}
	where := "on " + list(victims)
	if len(failedOn) > 0 {
		where = "on " + list(failedOn)
	} else if !r.Passed && len(r.Rounds) > 0 { // it was cut short
		where = "after passing " + where
	}
	return historyapi.Note{
		ID: rand.Text(), Kind: historyapi.Drill, Fault: r.Fault.Name, Seconds: took.Seconds(),
		Failed:      !r.Passed && !r.Stopped,
		Message:     fmt.Sprintf("%s drill %s %.200s", r.Fault.Name, verdict, where),
		Detail:      fmt.Sprintf("the longest interruption was that of %.100s; writes paused for %d ms", longest.mostAffected(), gap),
		LostSeconds: new(float64(longest.impactMillis()) / 1000),
	}
}
