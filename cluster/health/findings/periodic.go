package findings

import (
	"slices"
	"strings"
	"time"
)

// Programs such as Patroni renew an annotation every few seconds. Such an edit is always the newest, and never news.

// maxPeriodic limits Leads.Periodic.
const maxPeriodic = 3

// splitPeriodic takes changes with the newest first. periodic names each object once, without a time.
func splitPeriodic(changes []Lead, now time.Time) (others, periodic []Lead) {
	edits := map[[2]string]int{} // by object and field
	for _, c := range changes {
		for _, field := range c.Fields {
			edits[[2]string{c.Subject, field}]++
		}
	}
	repeats := func(c Lead) bool {
		isNew := func(field string) bool { return edits[[2]string{c.Subject, field}] < 2 || !mayBePeriodic(c, field) }
		return c.Action == Edited && len(c.Fields) > 0 && !slices.ContainsFunc(c.Fields, isNew)
	}
	times := map[string][]time.Time{}
	for _, c := range changes {
		if repeats(c) {
			times[c.Subject] = append(times[c.Subject], c.Time)
		}
	}
	for _, c := range changes {
		if !repeats(c) || !isRegular(times[c.Subject], now) {
			others = append(others, c)
		} else if !slices.ContainsFunc(periodic, func(l Lead) bool { return l.Subject == c.Subject }) {
			periodic = append(periodic, Lead{Subject: c.Subject, Resource: c.Resource, Namespace: c.Namespace})
		}
	}
	slices.SortFunc(periodic, func(a, b Lead) int { return strings.Compare(a.Subject, b.Subject) })
	return others, periodic[:min(len(periodic), maxPeriodic)]
}

// mayBePeriodic is false for a spec and for a Secret's data, because a release or a rotation on a schedule is news.
func mayBePeriodic(c Lead, field string) bool {
	return strings.HasPrefix(field, "metadata.annotations.") || (c.Resource == "configmaps" && strings.HasPrefix(field, "data."))
}

// isRegular reports whether edits have two pauses of the same length, and still go on. One edit may be out of turn.
func isRegular(newestFirst []time.Time, now time.Time) bool {
	const shortest, longest, jitter = time.Second, 10 * time.Minute, 200 * time.Millisecond
	var pauses []time.Duration
	for i := 1; i < len(newestFirst); i++ {
		pauses = append(pauses, newestFirst[i-1].Sub(newestFirst[i]))
	}
	slices.Sort(pauses)
	for i := 1; i < len(pauses); i++ {
		period := pauses[i]
		isEven := pauses[i-1] >= shortest && period <= longest && period-pauses[i-1] <= period/50+jitter
		if isEven && now.Sub(newestFirst[0]) <= 2*period+dateError {
			return true
		}
	}
	return false
}

func (l *Leads) periodicText() string {
	var subjects []string
	for _, c := range l.Periodic {
		subjects = append(subjects, c.Subject)
	}
	return some(subjects)
}
