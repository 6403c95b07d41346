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
	// scaleDownWindow is the default stabilization window for scaling down, in seconds.
	scaleDownWindow = 300
	// longestWindow is the longest stabilization window that validation allows.
	longestWindow = time.Hour
)

// scalingHistory holds the recommendations and scale events of an autoscaler and its target.
//
// It is not in the state, so a new leader begins without it, and knows only the replica count and
// the last scale time. It treats the count as a fresh recommendation: so it does not scale down
// before its own window has passed, even if the former leader was about to. If the last scale time
// is within the period of a policy, it treats the policy as used up. A change of leaders makes
// scaling later, never earlier.
type scalingHistory struct {
	recommendations []timedReplicas // each with the time when it was last made
	changes         []timedReplicas // scale events, as differences
	inherited       time.Time       // the last scale time under a former leader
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

// confirm forgets the last change if the state does not show it: it was rejected.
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

// stabilized applies the stabilization windows. It scales up only as far as all recommendations in
// the window agree, and likewise down.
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

// limited applies minReplicas, maxReplicas and the scaling policies.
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

// rateLimit returns how many replicas the policies allow to add (direction 1) or remove (-1) now.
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
			if direction > 0 { // No percentage of zero replicas would allow a first pod.
				step = max(step, 1)
			}
		}
		limits = append(limits, step-direction*moved)
	}
	limit := slices.Max(limits)
	if *rules.SelectPolicy == autoscalingv2.MinChangePolicySelect {
		limit = slices.Min(limits)
	}
	return int32(min(max(limit, 0), math.MaxInt32))
}
