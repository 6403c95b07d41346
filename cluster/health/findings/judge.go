package findings

import (
	"strings"
	"time"
)

const (
	day = 24 * time.Hour
	// pendingGrace is how long a new object may wait for its controller.
	pendingGrace = 30 * time.Second
)

// Judge returns the findings. Equal states give equal reports, in a time that is linear in their size.
func Judge(s *State) *Report { return new(Cache).Judge(s) }

// Judge returns the same report as the function Judge, but from 2,000 pods on, the first warning about the loss
// of a node may be a minute late. It compares objects by their addresses, so the caller must not modify an
// object or a list that it has passed.
func (c *Cache) Judge(s *State) *Report {
	v := newView(s, c.forecast)
	found := &ledger{byKey: map[string]*draft{}}
	for i := range checks {
		checks[i].perform(v, found)
	}
	recordAwaited(v, found)
	explain(v, found)
	inherit(v, found)
	c.forecast = v.loss.forecast

	r := &Report{Time: v.clusterTime()}
	switch base := s.Base; {
	case base != nil:
		found.adopt(base, madeUpFor(s))
		found.suspectOwnFindings()
		r.Server, r.FromLeader, r.Partial = base.Server, base.FromLeader, base.Partial
		r.Workloads, r.Machines, r.Volumes = base.Workloads, base.Machines, base.Volumes
		r.Nodes, r.Claims = base.Nodes, base.Claims
		r.LostPods, r.Kept = base.LostPods, base.Kept
	case hasObjects(s):
		r.Workloads, r.Machines = v.workloads.Workloads, v.machines()
		r.Nodes, r.Claims = describeUsage(v, found)
		r.Volumes = describeVolumes(v, found)
		r.LostPods = listLostPods(v)
		r.Kept, r.Namespaces = listKept(v), listNamespaces(v)
	}
	gatherFullDisks(v, found, r.Nodes)
	r.Findings, r.Passed = group(found.findings())
	if s.Base != nil {
		r.Sites = s.Base.Sites
	} else {
		r.Sites = describeSites(v, found)
	}
	r.Workloads, r.Machines = orEmpty(r.Workloads), orEmpty(r.Machines)
	return r
}

// adopt adds the leader's findings, except those about the servers for which there is newer evidence. Only the
// leader knows the running operation, so a repeated finding keeps the leader's link to it.
func (l *ledger) adopt(base *Report, leftOut map[string]bool) {
	repeated := map[string]bool{}
	for _, d := range l.all {
		if aboutServers(&d.Finding) {
			repeated[d.Check] = true
		}
	}
	add := func(f Finding) {
		switch own := l.byKey[f.Key]; {
		case leftOut[f.Key]:
		case own != nil && own.CausedBy == "" && f.CausedBy == operationKey:
			own.CausedBy = operationKey
		case own == nil && !(repeated[f.Check] && aboutServers(&f)):
			f.Symptoms = nil
			adopted := &draft{Finding: f}
			l.all = append(l.all, adopted)
			l.byKey[f.Key] = adopted
		}
	}
	for f := range base.All() {
		add(f)
	}
	for _, f := range base.Passed {
		add(f)
	}
}

func aboutServers(f *Finding) bool {
	return f.Subject == "cluster" || strings.HasPrefix(f.Subject, "server/")
}

// orEmpty keeps null out of the JSON.
func orEmpty[T any](list []T) []T {
	if list == nil {
		return []T{}
	}
	return list
}
