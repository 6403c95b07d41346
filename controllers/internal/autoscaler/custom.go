package autoscaler

import (
	"errors"
	"fmt"
	"math"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
)

var errNoValues = errors.New("the metrics adapter returned no values")

// evaluate returns the replica count that one metric asks for, and its status.
func (a *autoscaler) evaluate(m *autoscalingv2.MetricSpec) (size int32, status autoscalingv2.MetricStatus, err error) {
	source := resource.SourceOf(m)
	if status.Type = m.Type; !isFromAdapter(m) {
		t, err := a.sumUsage(source)
		if err != nil {
			return 0, status, err
		}
		return t.size(a.replicas, a.updated.Spec.Behavior), t.status(source), nil
	}
	values, err := a.values(m)
	if err != nil {
		return 0, status, err
	}
	scale := a.byTotal
	if m.Pods != nil {
		scale = a.byPod
	}
	size, current, err := scale(values, source.Target)
	switch {
	case err != nil:
	case m.Pods != nil:
		status.Pods = &autoscalingv2.PodsMetricStatus{Metric: m.Pods.Metric, Current: current}
	case m.Object != nil:
		status.Object = &autoscalingv2.ObjectMetricStatus{Metric: m.Object.Metric, DescribedObject: m.Object.DescribedObject, Current: current}
	default:
		status.External = &autoscalingv2.ExternalMetricStatus{Metric: m.External.Metric, Current: current}
	}
	return size, status, err
}

// values returns what the adapter reported, in thousandths: by pod for a Pods metric, or else the
// sum under "".
func (a *autoscaler) values(m *autoscalingv2.MetricSpec) (map[string]float64, error) {
	q, err := a.query(m)
	result := a.metrics[q]
	switch {
	case err != nil:
		return nil, err
	case result != nil && result.err != nil:
		return nil, result.err
	case result == nil || len(result.Items) == 0:
		return nil, errNoValues
	case m.Object != nil && len(result.Items) > 1:
		return nil, fmt.Errorf("the metrics adapter returned %d values for one object", len(result.Items))
	}
	values := map[string]float64{}
	for _, item := range result.Items {
		switch {
		case item.Value == nil:
			return nil, errNoValues
		case m.Pods != nil:
			values[item.DescribedObject.Name] = toMilli(item.Value)
		default:
			values[""] += toMilli(item.Value)
		}
	}
	return values, nil
}

// byPod aims at an average per pod. Pods without a value count against a change: see usageSum.size.
func (a *autoscaler) byPod(values map[string]float64, target *autoscalingv2.MetricTarget) (size int32, current autoscalingv2.MetricValueStatus, err error) {
	if target.AverageValue == nil {
		return 0, current, errors.New("a Pods metric needs target.averageValue")
	}
	var t usageSum
	for _, pod := range a.pods {
		used, measured := values[pod.Name]
		switch one := (amounts{pods: 1, used: used, target: max(toMilli(target.AverageValue), 1)}); {
		case !podutil.Active(pod):
		case pod.Status.Phase != corev1.PodRunning:
			t.unready.add(one)
		case !measured:
			t.missing.add(one)
		default:
			t.measured.add(one)
		}
	}
	if t.measured.pods == 0 {
		return 0, current, errNoUsage
	}
	current.AverageValue = fromMilli(t.measured.used / t.measured.pods)
	return t.size(a.replicas, a.updated.Spec.Behavior), current, nil
}

// byTotal handles one value for the whole workload. An averageValue target divides it among the
// replicas. A value target scales the ready pods by the ratio of value to target.
func (a *autoscaler) byTotal(values map[string]float64, target *autoscalingv2.MetricTarget) (size int32, current autoscalingv2.MetricValueStatus, err error) {
	total, pods := values[""], 0.0
	var goal float64
	if target.Value == nil || target.AverageValue != nil && target.Type == autoscalingv2.AverageValueMetricType {
		pods = float64(max(a.replicas, 1))
		goal, current.AverageValue = max(toMilli(target.AverageValue), 1)*pods, fromMilli(total/pods)
	} else {
		for _, pod := range a.pods {
			if podutil.Active(pod) && podutil.Ready(pod) {
				pods++
			}
		}
		goal, current.Value = max(toMilli(target.Value), 1), fromMilli(total)
	}
	if a.replicas == 0 { // The value is compared with the target of one replica, without a tolerance.
		return wholeReplicas(total / goal), current, nil
	}
	up, down := tolerances(a.updated.Spec.Behavior)
	size = wholeReplicas(total * pods / goal)
	if total > 0 { // While there is work, the last pod stays, even if it is not ready yet.
		size = max(size, 1)
	}
	switch ratio := total / goal; {
	case ratio > 1+up:
		return max(size, a.replicas), current, nil // unready pods are no reason to scale down under load
	case ratio < 1-down:
		return min(size, a.replicas), current, nil
	}
	return a.replicas, current, nil
}

func wholeReplicas(n float64) int32 { return int32(min(max(math.Ceil(n), 0), math.MaxInt32)) }

// toMilli converts to a finite whole number, so that sums and ratios are exact.
func toMilli(q *apiresource.Quantity) float64 {
	if q.IsZero() {
		return 0
	}
	return clampMetric(math.Round(q.AsApproximateFloat64() * 1000))
}

func fromMilli(n float64) *apiresource.Quantity {
	return apiresource.NewMilliQuantity(int64(clampMetric(math.Ceil(n))), apiresource.DecimalSI)
}

func clampMetric(n float64) float64 { return min(max(n, math.MinInt64/2), math.MaxInt64/2) }
