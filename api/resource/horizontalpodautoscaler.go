package resource

import (
	"fmt"
	"strings"
	"time"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource/internal/defaults"
	"github.com/shepherd-project/shepherd/api/resource/internal/table"
)

var autoscalerKind = define(
	Kind{
		GVK: autoscalingv2.SchemeGroupVersion.WithKind("HorizontalPodAutoscaler"), Resource: "horizontalpodautoscalers", Singular: "horizontalpodautoscaler",
		ShortNames: []string{"hpa"}, Categories: []string{"all"}, Namespaced: true, UnconditionalUpdate: true,
	},
	func() *autoscalingv2.HorizontalPodAutoscaler { return &autoscalingv2.HorizontalPodAutoscaler{} },
	func() runtime.Object { return &autoscalingv2.HorizontalPodAutoscalerList{} },
	strategy[*autoscalingv2.HorizontalPodAutoscaler]{
		defaults: defaultAutoscaler,
		create: func(a *autoscalingv2.HorizontalPodAutoscaler) {
			a.Status = autoscalingv2.HorizontalPodAutoscalerStatus{}
		},
		setStatus:            func(dst, src *autoscalingv2.HorizontalPodAutoscaler) { dst.Status = src.Status },
		spec:                 func(a *autoscalingv2.HorizontalPodAutoscaler) any { return a.Spec },
		validate:             validateAutoscaler,
		validateStatusUpdate: validateAutoscalerStatus,
		warnings:             unusedTargetWarnings,
		columns:              autoscalerColumns,
		row:                  autoscalerRow,
	},
)

var autoscalerColumns = []metav1.TableColumnDefinition{
	table.NameColumn,
	table.Column("Reference", "string", autoscalingv2.HorizontalPodAutoscalerSpec{}.SwaggerDoc()["scaleTargetRef"]),
	table.Column("Targets", "string", autoscalingv2.HorizontalPodAutoscalerSpec{}.SwaggerDoc()["metrics"]),
	table.Column("MinPods", "string", autoscalingv2.HorizontalPodAutoscalerSpec{}.SwaggerDoc()["minReplicas"]),
	table.Column("MaxPods", "string", autoscalingv2.HorizontalPodAutoscalerSpec{}.SwaggerDoc()["maxReplicas"]),
	table.Column("Replicas", "string", autoscalingv2.HorizontalPodAutoscalerStatus{}.SwaggerDoc()["currentReplicas"]),
	table.AgeColumn,
}

func autoscalerRow(a *autoscalingv2.HorizontalPodAutoscaler, now time.Time) []any {
	minimum := table.Unset
	if a.Spec.MinReplicas != nil {
		minimum = fmt.Sprint(*a.Spec.MinReplicas)
	}
	return []any{
		a.Name, a.Spec.ScaleTargetRef.Kind + "/" + a.Spec.ScaleTargetRef.Name, autoscalerTargets(a),
		minimum, int64(a.Spec.MaxReplicas), int64(a.Status.CurrentReplicas), table.Age(a.CreationTimestamp, now),
	}
}

// autoscalerTargets prints the current and the target value of the first two metrics: "cpu: 35%/80%,
// memory: 40Mi/100Mi".
func autoscalerTargets(a *autoscalingv2.HorizontalPodAutoscaler) string {
	const maxListed = 2
	var texts []string
	for i := range a.Spec.Metrics {
		source, text := SourceOf(&a.Spec.Metrics[i]), table.Unknown
		if i < len(a.Status.CurrentMetrics) {
			text = metricText(CurrentOf(&a.Status.CurrentMetrics[i]))
		}
		if t := source.Target; t != nil {
			text += "/" + metricText(&autoscalingv2.MetricValueStatus{Value: t.Value, AverageValue: t.AverageValue, AverageUtilization: t.AverageUtilization})
			if m := &a.Spec.Metrics[i]; t.AverageValue != nil && (m.Object != nil || m.External != nil) {
				text += " (avg)"
			}
		}
		if source.Resource != "" {
			text = string(source.Resource) + ": " + text
		}
		texts = append(texts, text)
	}
	if len(texts) == 0 {
		return table.None
	}
	if more := len(texts) - maxListed; more > 0 {
		return fmt.Sprintf("%s + %d more...", strings.Join(texts[:maxListed], ", "), more)
	}
	return strings.Join(texts, ", ")
}

func metricText(v *autoscalingv2.MetricValueStatus) string {
	switch {
	case v == nil:
		return table.Unknown
	case v.AverageUtilization != nil:
		return fmt.Sprintf("%d%%", *v.AverageUtilization)
	case v.AverageValue != nil:
		return v.AverageValue.String()
	case v.Value != nil:
		return v.Value.String()
	}
	return table.Unknown
}

// MetricSource is what the sources of an autoscaler's metrics have in common.
type MetricSource struct {
	Type autoscalingv2.MetricSourceType
	// Resource is what agents measure, such as "cpu"; "" for metrics of other kinds.
	Resource  corev1.ResourceName
	Container string                      // "" means the whole pod
	Target    *autoscalingv2.MetricTarget // points into the metric; nil if it has no source
}

// SourceOf returns the source that belongs to the metric's type.
func SourceOf(m *autoscalingv2.MetricSpec) MetricSource {
	source := MetricSource{Type: m.Type}
	switch {
	case m.Type == autoscalingv2.ResourceMetricSourceType && m.Resource != nil:
		source.Resource, source.Target = m.Resource.Name, &m.Resource.Target
	case m.Type == autoscalingv2.ContainerResourceMetricSourceType && m.ContainerResource != nil:
		c := m.ContainerResource
		source.Resource, source.Container, source.Target = c.Name, c.Container, &c.Target
	case m.Type == autoscalingv2.PodsMetricSourceType && m.Pods != nil:
		source.Target = &m.Pods.Target
	case m.Type == autoscalingv2.ObjectMetricSourceType && m.Object != nil:
		source.Target = &m.Object.Target
	case m.Type == autoscalingv2.ExternalMetricSourceType && m.External != nil:
		source.Target = &m.External.Target
	}
	return source
}

// unusedTargetWarnings warns of the target fields that a metric's type does not use.
func unusedTargetWarnings(a *autoscalingv2.HorizontalPodAutoscaler) (warnings []string) {
	for i := range a.Spec.Metrics {
		m := &a.Spec.Metrics[i]
		switch source := SourceOf(m); {
		case source.Target == nil:
		case source.Target.Value != nil && m.Object == nil && m.External == nil:
			warnings = append(warnings, fmt.Sprintf("spec.metrics[%d]: target.value is ignored: a %s metric is an average, so set averageValue", i, m.Type))
		case source.Target.AverageUtilization != nil && source.Resource == "":
			warnings = append(warnings, fmt.Sprintf("spec.metrics[%d]: target.averageUtilization is ignored: only resources have requests", i))
		}
	}
	return warnings
}

// CurrentOf returns the current value in a metric's status, or nil.
func CurrentOf(m *autoscalingv2.MetricStatus) *autoscalingv2.MetricValueStatus {
	switch {
	case m.Resource != nil:
		return &m.Resource.Current
	case m.ContainerResource != nil:
		return &m.ContainerResource.Current
	case m.Pods != nil:
		return &m.Pods.Current
	case m.Object != nil:
		return &m.Object.Current
	case m.External != nil:
		return &m.External.Current
	}
	return nil
}

// defaultUtilization is the target of an autoscaler without metrics, in percent of the CPU requests of
// its pods.
const defaultUtilization = 80

func defaultAutoscaler(a *autoscalingv2.HorizontalPodAutoscaler) {
	defaults.Pointer(&a.Spec.MinReplicas, 1)
	if len(a.Spec.Metrics) == 0 {
		a.Spec.Metrics = []autoscalingv2.MetricSpec{cpuMetric(defaultUtilization)}
	}
	if a.Spec.Behavior != nil {
		a.Spec.Behavior = ScalingBehavior(a.Spec.Behavior)
	}
}

func cpuMetric(percent int32) autoscalingv2.MetricSpec {
	return autoscalingv2.MetricSpec{Type: autoscalingv2.ResourceMetricSourceType, Resource: &autoscalingv2.ResourceMetricSource{
		Name: corev1.ResourceCPU, Target: autoscalingv2.MetricTarget{Type: autoscalingv2.UtilizationMetricType, AverageUtilization: &percent},
	}}
}

// ScalingBehavior returns the behavior with its defaults, also for nil. Only the window
// of scaleDown may still be nil, as in Kubernetes.
func ScalingBehavior(b *autoscalingv2.HorizontalPodAutoscalerBehavior) *autoscalingv2.HorizontalPodAutoscalerBehavior {
	const period = 15
	all := autoscalingv2.HPAScalingPolicy{Type: autoscalingv2.PercentScalingPolicy, Value: 100, PeriodSeconds: period}
	full := &autoscalingv2.HorizontalPodAutoscalerBehavior{}
	if b != nil {
		full = b.DeepCopy()
	}
	defaults.Pointer(&full.ScaleUp, autoscalingv2.HPAScalingRules{})
	defaults.Pointer(&full.ScaleUp.StabilizationWindowSeconds, 0)
	defaults.Pointer(&full.ScaleDown, autoscalingv2.HPAScalingRules{})
	for _, rules := range []*autoscalingv2.HPAScalingRules{full.ScaleUp, full.ScaleDown} {
		rules.SelectPolicy = ptr.To(ptr.Deref(rules.SelectPolicy, autoscalingv2.MaxChangePolicySelect))
	}
	if full.ScaleUp.Policies == nil {
		four := autoscalingv2.HPAScalingPolicy{Type: autoscalingv2.PodsScalingPolicy, Value: 4, PeriodSeconds: period}
		full.ScaleUp.Policies = []autoscalingv2.HPAScalingPolicy{four, all}
	}
	if full.ScaleDown.Policies == nil {
		full.ScaleDown.Policies = []autoscalingv2.HPAScalingPolicy{all}
	}
	return full
}
