package controllers

import (
	"cmp"
	"math"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/fsm"
)

// finishedPods is the key of the limit on finished pods.
var finishedPods = fsm.Key{Resource: resPods}

// expirePods removes the oldest finished pods beyond the limit.
func (g *garbage) expirePods() {
	isFinished := func(key fsm.Key) bool { return g.index().Has(key, index.Finished) }
	if !g.inScope(finishedPods) && !slices.ContainsFunc(g.scope, isFinished) {
		return
	}
	limit := g.config.FinishedPods
	if g.index().Count(index.Finished, math.MaxInt) <= limit {
		return
	}
	g.plan.begin(finishedPods)
	done := slices.SortedFunc(g.index().Find(index.Finished), func(a, b *fsm.Object) int { return cmp.Compare(a.Created, b.Created) })
	for _, pod := range decodeAll[*corev1.Pod](g.world, slices.Values(done[:len(done)-limit])) {
		g.plan.add((&change{}).delete(pod, g.now))
	}
}

// expireEvents removes events that were last seen too long ago. Only the sweep finds them.
func (g *garbage) expireEvents() {
	c := &change{}
	for event := range each[*corev1.Event](g.world, g.plan, resEvents) {
		if g.now.Sub(g.lastSeen(event, g.now.Add(g.config.EventTTL))) < g.config.EventTTL {
			continue
		}
		c.delete(event, g.now)
		if len(c.ops) >= garbageBatch {
			g.plan.add(c)
			c = &change{}
		}
	}
	g.plan.add(c)
}

// lastSeen is the latest of an event's times that is not after the limit. An agent
// writes these times by its machine's clock, or as it likes. Without the limit, an
// event from the future would never expire.
func (g *garbage) lastSeen(event *corev1.Event, limit time.Time) time.Time {
	last := g.adjust(event.CreationTimestamp.Time)
	times := []time.Time{event.LastTimestamp.Time, event.EventTime.Time}
	if event.Series != nil {
		times = append(times, event.Series.LastObservedTime.Time)
	}
	for _, t := range times {
		if t = g.adjust(t); t.After(last) && t.Before(limit) {
			last = t
		}
	}
	return last
}
