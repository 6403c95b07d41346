package drill

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
)

// Run performs a drill and removes what it wrote, also after ctx has ended. It stops at the first
// round that fails. The verdict is in the report, which is nil if the first round was refused or
// aborted. If the cleanup fails, there can be both a report and an error.
func Run(ctx context.Context, cfg Config) (*Report, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	cfg.worked = map[string]bool{}
	if cfg.All {
		return runAll(ctx, cfg)
	}
	if cfg.Rounds = max(cfg.Rounds, 1); cfg.Rounds == 1 {
		return runRound(ctx, cfg, 1)
	}
	var rounds []*Report
	for n := 1; ; n++ {
		fmt.Fprintf(cfg.Progress, "round %d of %d\n", n, cfg.Rounds)
		round, err := runRound(ctx, cfg, n)
		if round != nil {
			rounds = append(rounds, round)
		}
		switch {
		case len(rounds) == 0:
			return nil, err
		case len(rounds) == cfg.Rounds, round != nil && !round.Passed:
			return worst(rounds), err
		case err != nil:
			report := worst(rounds)
			report.cutShort(fmt.Sprintf("only %d of %d rounds were completed", len(rounds), cfg.Rounds), err)
			return report, nil
		}
	}
}

// cutShort takes the verdict from a drill whose rounds have passed so far.
func (r *Report) cutShort(progress string, cause error) {
	r.Passed, r.Stopped = false, WasStopped(cause)
	r.Failures = []Failure{{"incomplete", fmt.Sprintf("%s: %v", progress, cause)}}
}

// WasStopped reports whether an error of Run says that the operator has stopped the drill.
func WasStopped(err error) bool { return errors.Is(err, errInterrupted) }

// worst is the round that failed, or else the one with the longest impact, with all rounds attached.
func worst(rounds []*Report) *Report {
	report := *rounds[0]
	for _, r := range rounds {
		if !r.Passed || r.impactMillis() > report.impactMillis() {
			report = *r
		}
	}
	report.Rounds = rounds
	return &report
}

// mostAffected names who has had the impactMillis. It leaves out a probe's URL, which may hold a secret.
func (r *Report) mostAffected() string {
	impact := r.impactMillis()
	i := slices.IndexFunc(r.Targets, func(t *Target) bool { return t.LostMillis == impact })
	switch {
	case impact == r.GapMillis:
		return "writes"
	case i < 0:
		return "a probe"
	}
	return "the " + r.Targets[i].Kind + " " + cmp.Or(r.Targets[i].host(), r.Targets[i].Source)
}

// impactMillis is the longest of the write gap, the targets' lost times, and the time until the last failed probe.
func (r *Report) impactMillis() int64 {
	impact := r.GapMillis
	for _, t := range r.Targets {
		impact = max(impact, t.LostMillis)
	}
	if last := r.lastFailedMillis(); last != nil {
		return max(impact, *last)
	}
	return impact
}
