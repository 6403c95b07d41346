package resource

import (
	"encoding/json"
	"maps"
	"strings"
	"time"

	autoscalingv1 "k8s.io/api/autoscaling/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"
	kjson "sigs.k8s.io/json"

	"github.com/shepherd-project/shepherd/api/resource/internal/defaults"
)

// oldAutoscalerKind shows autoscalers to clients of version 1, such as `kubectl
// autoscale`. That version knows one metric alone: the processor time.
var oldAutoscalerKind = define(
	Kind{
		GVK: autoscalingv1.SchemeGroupVersion.WithKind("HorizontalPodAutoscaler"), Resource: autoscalerKind.Resource, Singular: autoscalerKind.Singular,
		ShortNames: autoscalerKind.ShortNames, Categories: autoscalerKind.Categories, Namespaced: true, UnconditionalUpdate: true,
		view: &view{
			of: autoscalerKind,
			show: func(stored runtime.Object) runtime.Object {
				return oldAutoscaler(stored.(*autoscalingv2.HorizontalPodAutoscaler))
			},
			store: func(shown runtime.Object) runtime.Object {
				return newAutoscaler(shown.(*autoscalingv1.HorizontalPodAutoscaler))
			},
		},
	},
	func() *autoscalingv1.HorizontalPodAutoscaler { return &autoscalingv1.HorizontalPodAutoscaler{} },
	func() runtime.Object { return &autoscalingv1.HorizontalPodAutoscalerList{} },
	typed[*autoscalingv1.HorizontalPodAutoscaler]{
		defaults: func(a *autoscalingv1.HorizontalPodAutoscaler) { defaults.SetPointer(&a.Spec.MinReplicas, 1) },
		create: func(a *autoscalingv1.HorizontalPodAutoscaler) {
			a.Status = autoscalingv1.HorizontalPodAutoscalerStatus{}
		},
		setStatus: func(dst, src *autoscalingv1.HorizontalPodAutoscaler) { dst.Status = src.Status },
		spec:      func(a *autoscalingv1.HorizontalPodAutoscaler) any { return newAutoscaler(a).Spec },
		validate:  validateOldAutoscaler,
		validateStatusUpdate: func(n, _ *autoscalingv1.HorizontalPodAutoscaler) field.ErrorList {
			return validateAutoscalerStatus(newAutoscaler(n), nil)
		},
		columns: autoscalerColumns,
		row: func(a *autoscalingv1.HorizontalPodAutoscaler, now time.Time) []any {
			return autoscalerRow(newAutoscaler(a), now)
		},
	},
)

// annotationNewer holds what version 1 has no fields for, as JSON of newerFields. So a
// client of that version changes what it knows and loses nothing.
const annotationNewer = "shepherd.io/autoscaling-v2"

type newerFields struct {
	Metrics        []autoscalingv2.MetricSpec                       `json:"metrics,omitempty"` // after the first one, if that is the processor time
	Behavior       *autoscalingv2.HorizontalPodAutoscalerBehavior   `json:"behavior,omitempty"`
	CurrentMetrics []autoscalingv2.MetricStatus                     `json:"currentMetrics,omitempty"`
	Conditions     []autoscalingv2.HorizontalPodAutoscalerCondition `json:"conditions,omitempty"`
}

func oldAutoscaler(a *autoscalingv2.HorizontalPodAutoscaler) *autoscalingv1.HorizontalPodAutoscaler {
	shown := &autoscalingv1.HorizontalPodAutoscaler{
		ObjectMeta: a.ObjectMeta,
		Spec: autoscalingv1.HorizontalPodAutoscalerSpec{
			ScaleTargetRef: autoscalingv1.CrossVersionObjectReference(a.Spec.ScaleTargetRef), MinReplicas: a.Spec.MinReplicas, MaxReplicas: a.Spec.MaxReplicas,
		},
		Status: autoscalingv1.HorizontalPodAutoscalerStatus{
			ObservedGeneration: a.Status.ObservedGeneration, LastScaleTime: a.Status.LastScaleTime,
			CurrentReplicas: a.Status.CurrentReplicas, DesiredReplicas: a.Status.DesiredReplicas,
		},
	}
	newer := newerFields{Metrics: a.Spec.Metrics, Behavior: a.Spec.Behavior, CurrentMetrics: a.Status.CurrentMetrics, Conditions: a.Status.Conditions}
	if percent := firstProcessorMetric(a.Spec.Metrics); percent != nil {
		shown.Spec.TargetCPUUtilizationPercentage, newer.Metrics = percent, newer.Metrics[1:]
		if len(a.Status.CurrentMetrics) > 0 {
			shown.Status.CurrentCPUUtilizationPercentage = ptr.Deref(CurrentOf(&a.Status.CurrentMetrics[0]), autoscalingv2.MetricValueStatus{}).AverageUtilization
		}
	}
	if text, err := json.Marshal(newer); err == nil && string(text) != "{}" { // never an error: these types have no cycles
		shown.Annotations = maps.Clone(a.Annotations)
		if shown.Annotations == nil {
			shown.Annotations = map[string]string{}
		}
		shown.Annotations[annotationNewer] = string(text)
	}
	shown.SetGroupVersionKind(autoscalingv1.SchemeGroupVersion.WithKind("HorizontalPodAutoscaler"))
	return shown
}

// firstProcessorMetric returns what the first metric aims at, if version 1 can say it.
func firstProcessorMetric(metrics []autoscalingv2.MetricSpec) *int32 {
	if len(metrics) == 0 || metrics[0].Resource == nil {
		return nil
	}
	percent := metrics[0].Resource.Target.AverageUtilization
	if percent == nil || !apiequality.Semantic.DeepEqual(metrics[0], processorMetric(*percent)) {
		return nil
	}
	return percent
}

// newAutoscaler is the opposite of oldAutoscaler.
func newAutoscaler(a *autoscalingv1.HorizontalPodAutoscaler) *autoscalingv2.HorizontalPodAutoscaler {
	newer, _ := readNewer(a) // validation has refused what cannot be read
	stored := &autoscalingv2.HorizontalPodAutoscaler{
		ObjectMeta: a.ObjectMeta,
		Spec: autoscalingv2.HorizontalPodAutoscalerSpec{
			ScaleTargetRef: autoscalingv2.CrossVersionObjectReference(a.Spec.ScaleTargetRef), MinReplicas: a.Spec.MinReplicas, MaxReplicas: a.Spec.MaxReplicas,
			Metrics: newer.Metrics, Behavior: newer.Behavior,
		},
		Status: autoscalingv2.HorizontalPodAutoscalerStatus{
			ObservedGeneration: a.Status.ObservedGeneration, LastScaleTime: a.Status.LastScaleTime,
			CurrentReplicas: a.Status.CurrentReplicas, DesiredReplicas: a.Status.DesiredReplicas,
			CurrentMetrics: newer.CurrentMetrics, Conditions: newer.Conditions,
		},
	}
	if percent := a.Spec.TargetCPUUtilizationPercentage; percent != nil {
		stored.Spec.Metrics = append([]autoscalingv2.MetricSpec{processorMetric(*percent)}, newer.Metrics...)
	}
	if _, ok := a.Annotations[annotationNewer]; ok {
		stored.Annotations = maps.Clone(a.Annotations)
		delete(stored.Annotations, annotationNewer)
	}
	stored.SetGroupVersionKind(autoscalerKind.GVK)
	defaultAutoscaler(stored)
	return stored
}

func readNewer(a *autoscalingv1.HorizontalPodAutoscaler) (newer newerFields, err error) {
	if text := a.Annotations[annotationNewer]; text != "" {
		if err = WeighJSON([]byte(text), &newer); err == nil {
			err = kjson.UnmarshalCaseSensitivePreserveInts([]byte(text), &newer) // as it was weighed
		}
	}
	return newer, err
}

func validateOldAutoscaler(a *autoscalingv1.HorizontalPodAutoscaler) field.ErrorList {
	annotations := metadataPath.Child("annotations")
	if _, err := readNewer(a); err != nil {
		return field.ErrorList{field.Invalid(annotations.Key(annotationNewer), a.Annotations[annotationNewer], err.Error())}
	}
	for _, name := range []string{"autoscaling.alpha.kubernetes.io/metrics", "autoscaling.alpha.kubernetes.io/behavior"} {
		if a.Annotations[name] != "" {
			return field.ErrorList{field.Forbidden(annotations.Key(name), "not supported: use the fields of autoscaling/v2")}
		}
	}
	errs := validateAutoscaler(newAutoscaler(a))
	for _, e := range errs {
		e.Field = strings.Replace(e.Field, "metrics[0].resource.target.averageUtilization", "targetCPUUtilizationPercentage", 1)
	}
	return errs
}
