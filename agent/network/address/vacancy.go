package address

import "time"

// maxVacancyChecks limits the broadcasts for a VIP that does not move, as while the servers are down. They last 3 s.
const maxVacancyChecks = 15

// vacancy is the conflict detection of a standby whose VIP's owner seems to have failed. It overlaps the wait for a
// reply with the wait for the leader's decision. If the owner is well, it has cost a few requests.
//
// It sends ordinary requests. Probes would make a standby look like a contender, and so delay another successor.
type vacancy struct {
	checks      int
	first, last time.Time // of the checks; zero after abandon
}

// abandon leaves the conflict detection to the time after the move.
func (v *vacancy) abandon() { *v = vacancy{checks: maxVacancyChecks} }

// isCurrent reports whether the checks have gone on until now, without any reply.
func (v *vacancy) isCurrent(now time.Time) bool {
	return !v.last.IsZero() && now.Sub(v.last) < 2*probeInterval
}

// onlyExpects reports whether this machine expects the VIP, and neither has nor wants it yet.
func (c *claim) onlyExpects() bool { return c.Expected && !c.held && !c.Mine }

// followVacancy begins or ends the checks before the desired state changes. If the VIP comes from another machine of
// the cluster, the first check stands for the one probe that this needs.
func (c *claim) followVacancy(now time.Time, want Claim) {
	if want.Expected == c.Expected && want.Mine == c.Mine {
		return
	}
	takesOver := c.onlyExpects() && want.Mine && len(want.From) > 0
	switch {
	case takesOver && c.vacancy.isCurrent(now):
		c.probes = 1
		c.next = c.vacancy.first.Add(probeInterval)
	case want.Expected && !c.held && !c.Mine:
		c.next = now
	}
	c.vacancy = vacancy{}
}

func (c *claim) checkVacancy(now time.Time) action {
	if c.vacancy.checks >= maxVacancyChecks {
		c.next = now.Add(announceInterval)
		return 0
	}
	if !c.vacancy.isCurrent(now) {
		c.vacancy.first = now
	}
	c.vacancy.checks++
	c.vacancy.last = now
	c.next = now.Add(probeInterval)
	return check
}
