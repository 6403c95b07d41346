package controllers

import (
	"math"
	"slices"
	"time"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource"
)

const (
	// scaleDownWindow is how long fewer replicas must have been enough before they are
	// given up, unless the autoscaler says so itself.
	scaleDownWindow = 300
	// longestWindow is the longest time that an autoscaler can ask for.
	longestWindow = time.Hour
)

// scalingHistory is what this leader remembers of an autoscaler and its target.
//
// It is not in the state, so a new leader begins without it. All that it knows is how many
// replicas there are, and when their number was last changed. It takes the first as a size
// that was asked for just now: so it gives up no replica before its own window has passed,
// also if the former leader was about to. And if the last change is within the period of a
// policy, it takes the policy as used up. A change of leaders makes scaling later, never
// earlier.
type scalingHistory struct {
	wanted  []sizeAt  // sizes that the usage asked for, until when
	changes []sizeAt  // by how much the number of replicas was changed
	former  time.Time // when a former leader changed it last
}

type sizeAt struct {
	at time.Time
	n  int32
}

type historyKey struct{ autoscaler, target types.UID }

func newScalingHistory(now time.Time, have int32, changed *metav1.Time) *scalingHistory {
	h := &scalingHistory{wanted: []sizeAt{{now, have}}}
	if changed != nil {
		h.former = changed.Time
	}
	return h
}

// confirm forgets the last change if the state does not show it: it was refused.
func (h *scalingHistory) confirm(changed *metav1.Time) {
	if last := len(h.changes) - 1; last >= 0 && (changed == nil || !changed.Time.Equal(h.changes[last].at)) {
		h.changes = h.changes[:last]
	}
}

func (h *scalingHistory) changed(at time.Time, by int32) {
	h.changes = append(recent(h.changes, at), sizeAt{at, by})
}

func (h *scalingHistory) asked(now time.Time, size int32) {
	if last := len(h.wanted) - 1; last >= 0 && h.wanted[last].n == size {
		h.wanted[last].at = now
		return
	}
	h.wanted = append(recent(h.wanted, now), sizeAt{now, size})
}

func recent(all []sizeAt, now time.Time) []sizeAt {
	return slices.DeleteFunc(all, func(s sizeAt) bool { return now.Sub(s.at).Abs() > longestWindow })
}

// stabilized returns the size nearest to the present one that all sizes of the window
// allow: more replicas only if all asked for more, fewer only if all did with fewer.
func (a *autoscaler) stabilized(wanted int32) int32 {
	b := resource.ScalingBehavior(a.next.Spec.Behavior)
	up, down := seconds(*b.ScaleUp.StabilizationWindowSeconds), seconds(ptr.Deref(b.ScaleDown.StabilizationWindowSeconds, scaleDownWindow))
	lowest, highest := wanted, wanted
	for _, s := range a.history.wanted {
		if age := a.elapsed(s.at); age < up {
			lowest = min(lowest, s.n)
		}
		if age := a.elapsed(s.at); age < down {
			highest = max(highest, s.n)
		}
	}
	a.history.asked(a.now, wanted)
	size := min(max(a.have, lowest), highest)
	switch {
	case size < wanted:
		a.able("ScaleUpStabilized", "recent recommendations were lower than current one, applying the lowest recent recommendation")
	case size > wanted:
		a.able("ScaleDownStabilized", "recent recommendations were higher than current one, applying the highest recent recommendation")
	default:
		a.able("ReadyForNewScale", "recommended size matches current size")
	}
	return size
}

// bounded brings a size within the bounds of the autoscaler and of its policies.
func (a *autoscaler) bounded(size int32) int32 {
	s, b := &a.next.Spec, resource.ScalingBehavior(a.next.Spec.Behavior)
	least, most := ptr.Deref(s.MinReplicas, 1), s.MaxReplicas
	few, many := "TooFewReplicas", "TooManyReplicas"
	why := map[string]string{
		few: "the desired replica count is less than the minimum replica count", many: "the desired replica count is more than the maximum replica count",
		"ScaleDownLimit": "the desired replica count is decreasing faster than the maximum scale rate",
		"ScaleUpLimit":   "the desired replica count is increasing faster than the maximum scale rate",
	}
	if slowest := a.have - a.room(b.ScaleDown, -1); slowest > least {
		least, few = slowest, "ScaleDownLimit"
	}
	if fastest := int64(a.have) + int64(a.room(b.ScaleUp, 1)); fastest < int64(most) {
		most, many = int32(fastest), "ScaleUpLimit"
	}
	switch {
	case size < least:
		a.set(autoscalingv2.ScalingLimited, "True", few, why[few])
		return least
	case size > most:
		a.set(autoscalingv2.ScalingLimited, "True", many, why[many])
		return most
	}
	a.set(autoscalingv2.ScalingLimited, "False", "DesiredWithinRange", "the desired count is within the acceptable range")
	return size
}

// room is by how much the policies let the number of replicas grow at the moment, for the
// direction 1, or shrink, for -1.
func (a *autoscaler) room(rules *autoscalingv2.HPAScalingRules, direction float64) int32 {
	if *rules.SelectPolicy == autoscalingv2.DisabledPolicySelect {
		return 0
	}
	var rooms []float64
	for _, policy := range rules.Policies {
		period := seconds(policy.PeriodSeconds)
		if a.elapsed(a.history.former) < period {
			rooms = append(rooms, 0)
			continue
		}
		moved := 0.0 // since the period began
		for _, c := range a.history.changes {
			if a.elapsed(c.at) < period {
				moved += float64(c.n)
			}
		}
		step := float64(policy.Value)
		if policy.Type == autoscalingv2.PercentScalingPolicy {
			step = math.Ceil((float64(a.have) - moved) * step / 100)
		}
		rooms = append(rooms, step-direction*moved)
	}
	room := slices.Max(rooms)
	if *rules.SelectPolicy == autoscalingv2.MinChangePolicySelect {
		room = slices.Min(rooms)
	}
	return int32(min(max(room, 0), math.MaxInt32))
}
