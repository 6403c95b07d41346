package autoscaler

import (
	"errors"
	"fmt"
	"math"
	"time"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
)

const (
	// defaultTolerance is how far usage may be from its target before anything changes.
	defaultTolerance = 0.1
	// cpuInitializationPeriod is how long after its start a pod's CPU usage may be that of its
	// startup.
	cpuInitializationPeriod = 5 * time.Minute
	// initialReadinessDelay: a pod that became unready so soon after its start was never ready.
	initialReadinessDelay = 30 * time.Second
)

var (
	errUnmeasured = errors.New("only the cpu and memory of pods are measured")
	errNoUsage    = errors.New("did not receive metrics for targeted pods (pods might be unready)")
)

// desiredReplicas returns the highest replica count that any metric recommends. If a metric is
// unavailable, the others may scale up, but not down.
func (a *autoscaler) desiredReplicas() (size int32, metric string, ok bool) {
	var reason, message string
	for i := range a.updated.Spec.Metrics {
		m := &a.updated.Spec.Metrics[i]
		name := metricName(m)
		n, status, err := a.evaluate(m)
		a.updated.Status.CurrentMetrics = append(a.updated.Status.CurrentMetrics, status)
		if err != nil {
			if reason == "" {
				reason, message = fmt.Sprintf("FailedGet%sMetric", m.Type), fmt.Sprintf("failed to get %s: %v", name, err)
			}
			continue
		}
		if n > size || metric == "" {
			size, metric = n, name
		}
	}
	if reason != "" && (metric == "" || size < a.replicas) {
		a.setInactive(reason, message)
		return 0, "", false
	}
	a.setCondition(autoscalingv2.ScalingActive, corev1.ConditionTrue, "ValidMetricFound", "the HPA was able to successfully calculate a replica count from "+metric)
	return size, metric, true
}

// metricName is what Kubernetes calls a metric in events.
func metricName(m *autoscalingv2.MetricSpec) string {
	switch {
	case m.Pods != nil:
		return "pods metric " + m.Pods.Metric.Name
	case m.Object != nil:
		return m.Object.DescribedObject.Kind + " metric " + m.Object.Metric.Name
	case m.External != nil:
		return "external metric " + m.External.Metric.Name
	}
	s := resource.SourceOf(m)
	name := string(s.Resource)
	if s.Container != "" {
		name += " container"
	}
	name += " resource"
	if s.Target.AverageUtilization != nil {
		name += " utilization (percentage of request)"
	}
	return name
}

// usageSum adds up the usage of a target's pods, in CPU nanoseconds per second or in bytes.
type usageSum struct {
	measured amounts
	// missing pods are running but have no metrics; unready ones have no meaningful metrics yet.
	missing, unready amounts
}

type amounts struct {
	pods      float64
	used      float64
	requested float64 // 0 unless the target is a utilization
	target    float64 // what they would use if they were at the target
}

func (s *amounts) add(more amounts) {
	s.pods, s.used, s.requested, s.target = s.pods+more.pods, s.used+more.used, s.requested+more.requested, s.target+more.target
}

func (a *autoscaler) sumUsage(source resource.MetricSource) (*usageSum, error) {
	t := &usageSum{}
	if source.Resource != corev1.ResourceCPU && source.Resource != corev1.ResourceMemory {
		return t, errUnmeasured
	}
	for _, pod := range a.pods {
		if !podutil.Active(pod) {
			continue
		}
		usage := a.usage[pod.Spec.NodeName]
		one, measured, err := podAmounts(pod, source, usage)
		switch {
		case err != nil:
			return &usageSum{}, err
		case pod.Status.Phase != corev1.PodRunning:
			t.unready.add(one)
		case !measured:
			t.missing.add(one)
		case source.Resource == corev1.ResourceCPU && warmingUp(pod, usage, a.Now):
			t.unready.add(one)
		default:
			t.measured.add(one)
		}
	}
	if t.measured.pods == 0 {
		return t, errNoUsage
	}
	if source.Target.AverageUtilization != nil && t.measured.requested == 0 {
		return &usageSum{}, fmt.Errorf("missing request for %s: that of all measured pods is 0", source.Resource)
	}
	return t, nil
}

// podAmounts looks at the containers that a source is about: all that run as long as the
// pod does, or one of them.
func podAmounts(pod *corev1.Pod, source resource.MetricSource, usage *wire.Usage) (one amounts, measured bool, err error) {
	one.pods, measured = 1, usage != nil
	if r := pod.Spec.Resources; r != nil && source.Container == "" && source.Target.AverageUtilization != nil {
		one.requested = inUnits(source.Resource, r.Requests[source.Resource])
	}
	found, podLevel := false, one.requested > 0
	for _, c := range resource.LastingContainers(&pod.Spec) {
		if source.Container != "" && source.Container != c.Name {
			continue
		}
		found = true
		if usage != nil {
			used, ok := usage.Pods[string(pod.UID)][c.Name]
			measured = measured && ok
			if source.Resource == corev1.ResourceCPU {
				one.used += float64(used.CPU)
			} else {
				one.used += float64(used.Memory)
			}
		}
		if source.Target.AverageUtilization == nil || podLevel {
			continue
		}
		request, ok := c.Resources.Requests[source.Resource]
		if !ok {
			return one, false, fmt.Errorf("missing request for %s in container %s of Pod %s", source.Resource, c.Name, pod.Name)
		}
		if request.Sign() > 0 {
			one.requested += inUnits(source.Resource, request)
		}
	}
	if !found {
		return one, false, fmt.Errorf("container %s is not in Pod %s", source.Container, pod.Name)
	}
	if percent := source.Target.AverageUtilization; percent != nil {
		one.target = one.requested * float64(*percent) / 100
	} else {
		one.target = inUnits(source.Resource, *source.Target.AverageValue)
	}
	return one, measured, nil
}

// inUnits converts a quantity to the units of usageSum: whole numbers, so that sums are exact.
func inUnits(name corev1.ResourceName, q apiresource.Quantity) float64 {
	n := q.AsApproximateFloat64()
	if name == corev1.ResourceCPU {
		n *= float64(time.Second)
	}
	return max(math.Round(n), 1)
}

// warmingUp reports whether a pod's CPU usage is still that of its startup, which says nothing
// about its load.
func warmingUp(pod *corev1.Pod, usage *wire.Usage, now time.Time) bool {
	c := podutil.Condition(pod, corev1.PodReady)
	if c == nil || pod.Status.StartTime == nil {
		return true
	}
	started, turned := pod.Status.StartTime.Time, c.LastTransitionTime.Time
	if now.Sub(started) < cpuInitializationPeriod {
		return !podutil.Ready(pod) || usage.Time.Before(turned.Add(usage.Window))
	}
	return !podutil.Ready(pod) && turned.Before(started.Add(initialReadinessDelay))
}

// size returns the replica count that would bring the usage to its target. Pods without metrics
// count against a change: as idle when scaling up, and as busy when scaling down.
func (t *usageSum) size(replicas int32, b *autoscalingv2.HorizontalPodAutoscalerBehavior) int32 {
	sum := t.measured
	grows := sum.used > sum.target
	if grows {
		t.missing.used, t.unready.used = 0, 0
		sum.add(t.missing)
		sum.add(t.unready)
	} else {
		t.missing.used = max(t.missing.requested, t.missing.target)
		sum.add(t.missing)
	}
	up, down := tolerances(b)
	ratio, size := sum.used/sum.target, math.Ceil(sum.used*sum.pods/sum.target)
	if near := ratio >= 1-down && ratio <= 1+up; near || grows != (ratio > 1) || grows != (size > float64(replicas)) {
		return replicas
	}
	return int32(min(size, math.MaxInt32))
}

func tolerances(b *autoscalingv2.HorizontalPodAutoscalerBehavior) (up, down float64) {
	up, down = defaultTolerance, defaultTolerance
	if b != nil && b.ScaleUp != nil && b.ScaleUp.Tolerance != nil {
		up = b.ScaleUp.Tolerance.AsApproximateFloat64()
	}
	if b != nil && b.ScaleDown != nil && b.ScaleDown.Tolerance != nil {
		down = b.ScaleDown.Tolerance.AsApproximateFloat64()
	}
	return up, down
}

// status is what the autoscaler shows of a metric.
func (t *usageSum) status(source resource.MetricSource) autoscalingv2.MetricStatus {
	status := autoscalingv2.MetricStatus{Type: source.Type}
	m := t.measured
	if m.pods == 0 {
		return status
	}
	average := min(math.Round(m.used/m.pods), math.MaxInt64/2)
	current := autoscalingv2.MetricValueStatus{AverageValue: apiresource.NewQuantity(int64(average), apiresource.BinarySI)}
	if source.Resource == corev1.ResourceCPU {
		current.AverageValue = apiresource.NewMilliQuantity(int64(average/1e6), apiresource.DecimalSI)
	}
	if m.requested > 0 {
		percent := int32(min(m.used*100/m.requested, math.MaxInt32))
		current.AverageUtilization = &percent
	}
	if source.Container != "" {
		status.ContainerResource = &autoscalingv2.ContainerResourceMetricStatus{Name: source.Resource, Container: source.Container, Current: current}
	} else {
		status.Resource = &autoscalingv2.ResourceMetricStatus{Name: source.Resource, Current: current}
	}
	return status
}
