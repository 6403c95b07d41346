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
func splitPeriodic(changes []Lead) (others, periodic []Lead) {
	times := map[[2]string][]time.Time{}
	for _, c := range changes {
		if key, canRepeat := repeatKey(c); canRepeat {
			times[key] = append(times[key], c.Time)
		}
	}
	for _, c := range changes {
		if key, canRepeat := repeatKey(c); !canRepeat || !isRegular(times[key]) {
			others = append(others, c)
		} else if !slices.ContainsFunc(periodic, func(l Lead) bool { return l.Subject == c.Subject }) {
			periodic = append(periodic, Lead{Subject: c.Subject, Resource: c.Resource, Namespace: c.Namespace})
		}
	}
	slices.SortFunc(periodic, func(a, b Lead) int { return strings.Compare(a.Subject, b.Subject) })
	return others, periodic[:min(len(periodic), maxPeriodic)]
}

// repeatKey is the same for an object's edits of only its annotations, or of the same key. A release on a schedule is news.
func repeatKey(c Lead) (key [2]string, canRepeat bool) {
	if c.Action != Edited || len(c.Fields) == 0 {
		return key, false
	}
	first := c.Fields[0] // annotations come last
	switch {
	case strings.HasPrefix(first, "metadata.annotations."):
		return [2]string{c.Subject, "annotations"}, true
	case c.Resource == "configmaps" && strings.HasPrefix(first, "data."):
		return [2]string{c.Subject, first}, true
	}
	return key, false
}

// isRegular reports whether four edits in a row have two pauses of about the same length. One edit may be out of turn.
func isRegular(newestFirst []time.Time) bool {
	const edits, shortest, longest = 4, time.Second, 10 * time.Minute
	if len(newestFirst) < edits {
		return false
	}
	var pauses []time.Duration
	for i := range edits - 1 {
		pauses = append(pauses, newestFirst[i].Sub(newestFirst[i+1]))
	}
	slices.Sort(pauses)
	for i, pause := range pauses[1:] {
		if pauses[i] >= shortest && pause <= longest && pause-pauses[i] <= pause/10 {
			return true
		}
	}
	return false
}
