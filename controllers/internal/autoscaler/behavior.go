package autoscaler

import (
	"math"
	"slices"
	"time"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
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
	recommendations []timedReplicas // sizes that the usage asked for, until when
	changes         []timedReplicas // by how much the number of replicas was changed
	inherited       time.Time       // when a former leader changed it last
}

type timedReplicas struct {
	at time.Time
	n  int32
}

type historyKey struct{ autoscaler, target types.UID }

func newScalingHistory(now time.Time, replicas int32, changed *metav1.Time) *scalingHistory {
	h := &scalingHistory{recommendations: []timedReplicas{{now, replicas}}}
	if changed != nil {
		h.inherited = changed.Time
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
	h.changes = append(recent(h.changes, at), timedReplicas{at, by})
}

func (h *scalingHistory) recommend(now time.Time, size int32) {
	if last := len(h.recommendations) - 1; last >= 0 && h.recommendations[last].n == size {
		h.recommendations[last].at = now
		return
	}
	h.recommendations = append(recent(h.recommendations, now), timedReplicas{now, size})
}

func recent(all []timedReplicas, now time.Time) []timedReplicas {
	return slices.DeleteFunc(all, func(s timedReplicas) bool { return now.Sub(s.at).Abs() > longestWindow })
}

// stabilized returns the size nearest to the present one that all sizes of the window
// allow: more replicas only if all asked for more, fewer only if all did with fewer.
func (a *autoscaler) stabilized(wanted int32) int32 {
	b := resource.ScalingBehavior(a.updated.Spec.Behavior)
	up, down := plan.Seconds(*b.ScaleUp.StabilizationWindowSeconds), plan.Seconds(ptr.Deref(b.ScaleDown.StabilizationWindowSeconds, scaleDownWindow))
	lowest, highest := wanted, wanted
	for _, s := range a.history.recommendations {
		if age := a.Elapsed(s.at); age < up {
			lowest = min(lowest, s.n)
		}
		if age := a.Elapsed(s.at); age < down {
			highest = max(highest, s.n)
		}
	}
	a.history.recommend(a.Now, wanted)
	size := min(max(a.replicas, lowest), highest)
	switch {
	case size < wanted:
		a.setAble("ScaleUpStabilized", "recent recommendations were lower than current one, applying the lowest recent recommendation")
	case size > wanted:
		a.setAble("ScaleDownStabilized", "recent recommendations were higher than current one, applying the highest recent recommendation")
	default:
		a.setAble("ReadyForNewScale", "recommended size matches current size")
	}
	return size
}

// limited brings a size within the bounds of the autoscaler and of its policies.
func (a *autoscaler) limited(size int32) int32 {
	s, b := &a.updated.Spec, resource.ScalingBehavior(a.updated.Spec.Behavior)
	least, most := ptr.Deref(s.MinReplicas, 1), s.MaxReplicas
	few, many := "TooFewReplicas", "TooManyReplicas"
	why := map[string]string{
		few: "the desired replica count is less than the minimum replica count", many: "the desired replica count is more than the maximum replica count",
		"ScaleDownLimit": "the desired replica count is decreasing faster than the maximum scale rate",
		"ScaleUpLimit":   "the desired replica count is increasing faster than the maximum scale rate",
	}
	if slowest := a.replicas - a.rateLimit(b.ScaleDown, -1); slowest > least {
		least, few = slowest, "ScaleDownLimit"
	}
	if fastest := int64(a.replicas) + int64(a.rateLimit(b.ScaleUp, 1)); fastest < int64(most) {
		most, many = int32(fastest), "ScaleUpLimit"
	}
	switch {
	case size < least:
		a.setCondition(autoscalingv2.ScalingLimited, "True", few, why[few])
		return least
	case size > most:
		a.setCondition(autoscalingv2.ScalingLimited, "True", many, why[many])
		return most
	}
	a.setCondition(autoscalingv2.ScalingLimited, "False", "DesiredWithinRange", "the desired count is within the acceptable range")
	return size
}

// rateLimit is by how much the policies let the number of replicas grow at the moment, for the
// direction 1, or shrink, for -1.
func (a *autoscaler) rateLimit(rules *autoscalingv2.HPAScalingRules, direction float64) int32 {
	if *rules.SelectPolicy == autoscalingv2.DisabledPolicySelect {
		return 0
	}
	var limits []float64
	for _, policy := range rules.Policies {
		period := plan.Seconds(policy.PeriodSeconds)
		if a.Elapsed(a.history.inherited) < period {
			limits = append(limits, 0)
			continue
		}
		moved := 0.0 // since the period began
		for _, c := range a.history.changes {
			if a.Elapsed(c.at) < period {
				moved += float64(c.n)
			}
		}
		step := float64(policy.Value)
		if policy.Type == autoscalingv2.PercentScalingPolicy {
			step = math.Ceil((float64(a.replicas) - moved) * step / 100)
		}
		limits = append(limits, step-direction*moved)
	}
	limit := slices.Max(limits)
	if *rules.SelectPolicy == autoscalingv2.MinChangePolicySelect {
		limit = slices.Min(limits)
	}
	return int32(min(max(limit, 0), math.MaxInt32))
}
