package autoscaler

import (
	"math"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
)

// setCondition sets a condition. Its transition time changes only with its status.
func (a *autoscaler) setCondition(kind autoscalingv2.HorizontalPodAutoscalerConditionType, status corev1.ConditionStatus, reason, message string) {
	wanted := autoscalingv2.HorizontalPodAutoscalerCondition{Type: kind, Status: status, Reason: reason, Message: message, LastTransitionTime: a.Timestamp()}
	conditions := &a.updated.Status.Conditions
	for i, c := range *conditions {
		if c.Type == kind {
			if c.Status == status {
				wanted.LastTransitionTime = c.LastTransitionTime
			}
			(*conditions)[i] = wanted
			return
		}
	}
	*conditions = append(*conditions, wanted)
}

func (a *autoscaler) setAble(reason, message string) {
	a.setCondition(autoscalingv2.AbleToScale, corev1.ConditionTrue, reason, message)
}

// setUnable and setInactive also record a warning event.
func (a *autoscaler) setUnable(reason, message string) {
	a.setCondition(autoscalingv2.AbleToScale, corev1.ConditionFalse, reason, message)
	a.warnings = append(a.warnings, plan.Event{Source: eventSource, Reason: reason, Message: message})
}

func (a *autoscaler) setInactive(reason, message string) {
	a.setCondition(autoscalingv2.ScalingActive, corev1.ConditionFalse, reason, "the HPA was unable to compute the replica count: "+message)
	a.warnings = append(a.warnings, plan.Event{Source: eventSource, Reason: reason, Message: message})
}

// unchanged reports whether the status need not be written. Usage changes all the time, so it alone
// causes a write only when it has moved by a tenth of the target. Otherwise each autoscaler would
// write a log entry in each pass.
func (a *autoscaler) unchanged() bool {
	was, now := &a.current.Status, a.updated.Status
	measured := now.CurrentMetrics
	now.CurrentMetrics = was.CurrentMetrics
	if !apiequality.Semantic.DeepEqual(*was, now) || len(was.CurrentMetrics) != len(measured) {
		return false
	}
	for i := range measured {
		target := resource.SourceOf(&a.updated.Spec.Metrics[i]).Target
		if math.Abs(usageRatio(target, &was.CurrentMetrics[i])-usageRatio(target, &measured[i])) >= defaultTolerance {
			return false
		}
	}
	return true
}

// usageRatio is a metric's value divided by its target, or -1 if that is unknown.
func usageRatio(target *autoscalingv2.MetricTarget, m *autoscalingv2.MetricStatus) float64 {
	current := resource.CurrentOf(m)
	switch {
	case current == nil || target == nil:
	case target.AverageUtilization != nil && current.AverageUtilization != nil:
		return float64(*current.AverageUtilization) / float64(*target.AverageUtilization)
	case target.Value != nil && current.Value != nil:
		return current.Value.AsApproximateFloat64() / target.Value.AsApproximateFloat64()
	case target.AverageValue != nil && current.AverageValue != nil:
		return current.AverageValue.AsApproximateFloat64() / target.AverageValue.AsApproximateFloat64()
	}
	return -1
}
