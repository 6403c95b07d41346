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

// autoscalerV1Kind serves autoscalers as autoscaling/v1, which `kubectl autoscale` uses. That version
// has only one metric, CPU utilization.
var autoscalerV1Kind = define(
	Kind{
		GVK: autoscalingv1.SchemeGroupVersion.WithKind("HorizontalPodAutoscaler"), Resource: autoscalerKind.Resource, Singular: autoscalerKind.Singular,
		ShortNames: autoscalerKind.ShortNames, Categories: autoscalerKind.Categories, Namespaced: true, UnconditionalUpdate: true,
		alternate: &alternateVersion{
			storage: autoscalerKind,
			fromStorage: func(stored runtime.Object) runtime.Object {
				return toAutoscalerV1(stored.(*autoscalingv2.HorizontalPodAutoscaler))
			},
			toStorage: func(converted runtime.Object) runtime.Object {
				return toAutoscalerV2(converted.(*autoscalingv1.HorizontalPodAutoscaler))
			},
		},
	},
	func() *autoscalingv1.HorizontalPodAutoscaler { return &autoscalingv1.HorizontalPodAutoscaler{} },
	func() runtime.Object { return &autoscalingv1.HorizontalPodAutoscalerList{} },
	strategy[*autoscalingv1.HorizontalPodAutoscaler]{
		defaults: func(a *autoscalingv1.HorizontalPodAutoscaler) { defaults.Pointer(&a.Spec.MinReplicas, 1) },
		create: func(a *autoscalingv1.HorizontalPodAutoscaler) {
			a.Status = autoscalingv1.HorizontalPodAutoscalerStatus{}
		},
		setStatus: func(dst, src *autoscalingv1.HorizontalPodAutoscaler) { dst.Status = src.Status },
		spec:      func(a *autoscalingv1.HorizontalPodAutoscaler) any { return toAutoscalerV2(a).Spec },
		validate:  validateAutoscalerV1,
		validateStatusUpdate: func(n, _ *autoscalingv1.HorizontalPodAutoscaler) field.ErrorList {
			return validateAutoscalerStatus(toAutoscalerV2(n), nil)
		},
		columns: autoscalerColumns,
		row: func(a *autoscalingv1.HorizontalPodAutoscaler, now time.Time) []any {
			return autoscalerRow(toAutoscalerV2(a), now)
		},
	},
)

// annotationV2Fields holds the fields that autoscaling/v1 lacks, as JSON of newerFields, so that an
// update through v1 loses nothing.
const annotationV2Fields = "shepherd.io/autoscaling-v2"

type newerFields struct {
	Metrics        []autoscalingv2.MetricSpec                       `json:"metrics,omitempty"` // without the first one, if that is CPU utilization
	Behavior       *autoscalingv2.HorizontalPodAutoscalerBehavior   `json:"behavior,omitempty"`
	CurrentMetrics []autoscalingv2.MetricStatus                     `json:"currentMetrics,omitempty"`
	Conditions     []autoscalingv2.HorizontalPodAutoscalerCondition `json:"conditions,omitempty"`
}

func toAutoscalerV1(a *autoscalingv2.HorizontalPodAutoscaler) *autoscalingv1.HorizontalPodAutoscaler {
	converted := &autoscalingv1.HorizontalPodAutoscaler{
		ObjectMeta: a.ObjectMeta,
		Spec: autoscalingv1.HorizontalPodAutoscalerSpec{
			ScaleTargetRef: autoscalingv1.CrossVersionObjectReference(a.Spec.ScaleTargetRef), MinReplicas: a.Spec.MinReplicas, MaxReplicas: a.Spec.MaxReplicas,
		},
		Status: autoscalingv1.HorizontalPodAutoscalerStatus{
			ObservedGeneration: a.Status.ObservedGeneration, LastScaleTime: a.Status.LastScaleTime,
			CurrentReplicas: a.Status.CurrentReplicas, DesiredReplicas: a.Status.DesiredReplicas,
		},
	}
	v2 := newerFields{Metrics: a.Spec.Metrics, Behavior: a.Spec.Behavior, CurrentMetrics: a.Status.CurrentMetrics, Conditions: a.Status.Conditions}
	if percent := firstCPUMetric(a.Spec.Metrics); percent != nil {
		converted.Spec.TargetCPUUtilizationPercentage, v2.Metrics = percent, v2.Metrics[1:]
		if len(a.Status.CurrentMetrics) > 0 {
			converted.Status.CurrentCPUUtilizationPercentage = ptr.Deref(CurrentOf(&a.Status.CurrentMetrics[0]), autoscalingv2.MetricValueStatus{}).AverageUtilization
		}
	}
	if text, err := json.Marshal(v2); err == nil && string(text) != "{}" { // never an error: these types have no cycles
		converted.Annotations = maps.Clone(a.Annotations)
		if converted.Annotations == nil {
			converted.Annotations = map[string]string{}
		}
		converted.Annotations[annotationV2Fields] = string(text)
	}
	converted.SetGroupVersionKind(autoscalingv1.SchemeGroupVersion.WithKind("HorizontalPodAutoscaler"))
	return converted
}

// firstCPUMetric returns the target of the first metric if that is CPU utilization, or nil.
func firstCPUMetric(metrics []autoscalingv2.MetricSpec) *int32 {
	if len(metrics) == 0 || metrics[0].Resource == nil {
		return nil
	}
	percent := metrics[0].Resource.Target.AverageUtilization
	if percent == nil || !apiequality.Semantic.DeepEqual(metrics[0], cpuMetric(*percent)) {
		return nil
	}
	return percent
}

// toAutoscalerV2 is the inverse of toAutoscalerV1.
func toAutoscalerV2(a *autoscalingv1.HorizontalPodAutoscaler) *autoscalingv2.HorizontalPodAutoscaler {
	v2, _ := parseV2Fields(a) // validation rejects an annotation that does not parse
	stored := &autoscalingv2.HorizontalPodAutoscaler{
		ObjectMeta: a.ObjectMeta,
		Spec: autoscalingv2.HorizontalPodAutoscalerSpec{
			ScaleTargetRef: autoscalingv2.CrossVersionObjectReference(a.Spec.ScaleTargetRef), MinReplicas: a.Spec.MinReplicas, MaxReplicas: a.Spec.MaxReplicas,
			Metrics: v2.Metrics, Behavior: v2.Behavior,
		},
		Status: autoscalingv2.HorizontalPodAutoscalerStatus{
			ObservedGeneration: a.Status.ObservedGeneration, LastScaleTime: a.Status.LastScaleTime,
			CurrentReplicas: a.Status.CurrentReplicas, DesiredReplicas: a.Status.DesiredReplicas,
			CurrentMetrics: v2.CurrentMetrics, Conditions: v2.Conditions,
		},
	}
	if percent := a.Spec.TargetCPUUtilizationPercentage; percent != nil {
		stored.Spec.Metrics = append([]autoscalingv2.MetricSpec{cpuMetric(*percent)}, v2.Metrics...)
	}
	if _, ok := a.Annotations[annotationV2Fields]; ok {
		stored.Annotations = maps.Clone(a.Annotations)
		delete(stored.Annotations, annotationV2Fields)
	}
	stored.SetGroupVersionKind(autoscalerKind.GVK)
	defaultAutoscaler(stored)
	return stored
}

func parseV2Fields(a *autoscalingv1.HorizontalPodAutoscaler) (v2 newerFields, err error) {
	if text := a.Annotations[annotationV2Fields]; text != "" {
		if err = WeighJSON([]byte(text), &v2); err == nil {
			err = kjson.UnmarshalCaseSensitivePreserveInts([]byte(text), &v2) // case-sensitive, as the size check is
		}
	}
	return v2, err
}

func validateAutoscalerV1(a *autoscalingv1.HorizontalPodAutoscaler) field.ErrorList {
	annotations := metadataPath.Child("annotations")
	if _, err := parseV2Fields(a); err != nil {
		return field.ErrorList{field.Invalid(annotations.Key(annotationV2Fields), a.Annotations[annotationV2Fields], err.Error())}
	}
	for _, name := range []string{"autoscaling.alpha.kubernetes.io/metrics", "autoscaling.alpha.kubernetes.io/behavior"} {
		if a.Annotations[name] != "" {
			return field.ErrorList{field.Forbidden(annotations.Key(name), "not supported: use the fields of autoscaling/v2")}
		}
	}
	errs := validateAutoscaler(toAutoscalerV2(a))
	for _, e := range errs {
		e.Field = strings.Replace(e.Field, "metrics[0].resource.target.averageUtilization", "targetCPUUtilizationPercentage", 1)
	}
	return errs
}
