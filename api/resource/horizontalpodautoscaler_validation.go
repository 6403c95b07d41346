package resource

import (
	"math"
	"slices"
	"strings"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
)

const (
	// maxScalingWindow and maxScalingPeriod limit how far back an autoscaler looks, in seconds.
	maxScalingWindow = 3600
	maxScalingPeriod = 1800
	// maxScalingItems limits the metrics of an autoscaler, and the policies of a direction.
	maxScalingItems = 100
)

func validateAutoscaler(a *autoscalingv2.HorizontalPodAutoscaler) field.ErrorList {
	s := &a.Spec
	minimum := ptr.Deref(s.MinReplicas, 1)
	errs := validate.Between(minimum, 0, math.MaxInt32, specPath.Child("minReplicas"))
	if minimum == 0 && !slices.ContainsFunc(s.Metrics, existsWithoutPods) {
		errs = append(errs, field.Forbidden(specPath.Child("metrics"),
			"`minReplicas: 0` needs an Object or External metric, because other metrics have no value without pods"))
	}
	switch {
	case s.MaxReplicas == 0:
		errs = append(errs, field.Required(specPath.Child("maxReplicas"), "must be set and greater than 0"))
	case s.MaxReplicas < minimum:
		errs = append(errs, field.Invalid(specPath.Child("maxReplicas"), s.MaxReplicas, "must be greater than or equal to `minReplicas`"))
	}
	errs = append(errs, validateReference(&s.ScaleTargetRef, specPath.Child("scaleTargetRef"))...)
	if ref := s.ScaleTargetRef; ref.Kind != "ReplicationController" && !strings.Contains(ref.APIVersion, "/") {
		errs = append(errs, field.Invalid(specPath.Child("scaleTargetRef", "apiVersion"), ref.APIVersion, "apiVersion must specify API group"))
	}
	if n := len(s.Metrics); n > maxScalingItems {
		return append(errs, field.TooMany(specPath.Child("metrics"), n, maxScalingItems))
	}
	for i := range s.Metrics {
		errs = append(errs, validateMetric(&s.Metrics[i], specPath.Child("metrics").Index(i))...)
	}
	if s.Behavior != nil {
		errs = append(errs, validateScalingRules(s.Behavior.ScaleUp, specPath.Child("behavior", "scaleUp"))...)
		errs = append(errs, validateScalingRules(s.Behavior.ScaleDown, specPath.Child("behavior", "scaleDown"))...)
	}
	return errs
}

func existsWithoutPods(m autoscalingv2.MetricSpec) bool {
	return m.Type == autoscalingv2.ObjectMetricSourceType || m.Type == autoscalingv2.ExternalMetricSourceType
}

func validateAutoscalerStatus(a, _ *autoscalingv2.HorizontalPodAutoscaler) field.ErrorList {
	status := field.NewPath("status")
	return append(validate.NonNegative(int64(a.Status.CurrentReplicas), status.Child("currentReplicas")),
		validate.NonNegative(int64(a.Status.DesiredReplicas), status.Child("desiredReplicas"))...)
}

func validateReference(ref *autoscalingv2.CrossVersionObjectReference, at *field.Path) field.ErrorList {
	errs := append(validate.PathSegment(ref.Kind, at.Child("kind")), validate.PathSegment(ref.Name, at.Child("name"))...)
	if _, err := schema.ParseGroupVersion(ref.APIVersion); err != nil {
		errs = append(errs, field.Invalid(at.Child("apiVersion"), ref.APIVersion, err.Error()))
	}
	return errs
}

var metricTypes = []autoscalingv2.MetricSourceType{
	autoscalingv2.ContainerResourceMetricSourceType, autoscalingv2.ExternalMetricSourceType, autoscalingv2.ObjectMetricSourceType,
	autoscalingv2.PodsMetricSourceType, autoscalingv2.ResourceMetricSourceType,
}

// validateMetric requires the source that the type names, and forbids the others.
func validateMetric(m *autoscalingv2.MetricSpec, at *field.Path) field.ErrorList {
	errs := validate.OneOf(m.Type, metricTypes, at.Child("type"))
	for _, source := range []struct {
		of    autoscalingv2.MetricSourceType
		field string
		given bool
	}{
		{autoscalingv2.ContainerResourceMetricSourceType, "containerResource", m.ContainerResource != nil},
		{autoscalingv2.ExternalMetricSourceType, "external", m.External != nil},
		{autoscalingv2.ObjectMetricSourceType, "object", m.Object != nil},
		{autoscalingv2.PodsMetricSourceType, "pods", m.Pods != nil},
		{autoscalingv2.ResourceMetricSourceType, "resource", m.Resource != nil},
	} {
		switch {
		case source.of == m.Type && !source.given:
			return append(errs, field.Required(at.Child(source.field), "must populate information for the given metric source"))
		case source.of != m.Type && source.given:
			errs = append(errs, field.Forbidden(at.Child(source.field), "must populate the given metric source only"))
		}
	}
	switch {
	case len(errs) > 0:
	case m.Resource != nil:
		return validateResourceMetric(string(m.Resource.Name), &m.Resource.Target, at.Child("resource"))
	case m.ContainerResource != nil:
		c, at := m.ContainerResource, at.Child("containerResource")
		return append(validateResourceMetric(string(c.Name), &c.Target, at), validate.Invalid(c.Container, validation.IsDNS1123Label(c.Container), at.Child("container"))...)
	case m.Pods != nil:
		return validateCustomMetric(&m.Pods.Metric, &m.Pods.Target, at.Child("pods"))
	case m.External != nil:
		return validateCustomMetric(&m.External.Metric, &m.External.Target, at.Child("external"))
	case m.Object != nil:
		at = at.Child("object")
		return append(validateCustomMetric(&m.Object.Metric, &m.Object.Target, at), validateReference(&m.Object.DescribedObject, at.Child("describedObject"))...)
	}
	return errs
}

// validateResourceMetric checks a Resource or ContainerResource metric.
func validateResourceMetric(name string, t *autoscalingv2.MetricTarget, at *field.Path) field.ErrorList {
	var errs field.ErrorList
	if name == "" {
		errs = append(errs, field.Required(at.Child("name"), "must specify a resource name"))
	}
	at = at.Child("target")
	errs = append(errs, validateTarget(t, at)...)
	switch {
	case t.AverageUtilization == nil && t.AverageValue == nil:
		errs = append(errs, field.Required(at.Child("averageUtilization"), "must set either a target raw value or a target utilization"))
	case t.AverageUtilization != nil && t.AverageValue != nil:
		errs = append(errs, field.Forbidden(at.Child("averageValue"), "may not set both a target raw value and a target utilization"))
	}
	return errs
}

// validateCustomMetric checks a Pods, Object or External metric.
func validateCustomMetric(id *autoscalingv2.MetricIdentifier, t *autoscalingv2.MetricTarget, at *field.Path) field.ErrorList {
	errs := append(validate.PathSegment(id.Name, at.Child("metric", "name")), validateTarget(t, at.Child("target"))...)
	if t.Value == nil && t.AverageValue == nil {
		errs = append(errs, field.Required(at.Child("target", "averageValue"), "must set either a target value or averageValue"))
	}
	return errs
}

func validateTarget(t *autoscalingv2.MetricTarget, at *field.Path) field.ErrorList {
	types := []autoscalingv2.MetricTargetType{autoscalingv2.UtilizationMetricType, autoscalingv2.ValueMetricType, autoscalingv2.AverageValueMetricType}
	errs := validate.OneOf(t.Type, types, at.Child("type"))
	for _, q := range []struct {
		name  string
		value *apiresource.Quantity
	}{{"value", t.Value}, {"averageValue", t.AverageValue}} {
		if q.value != nil && q.value.Sign() <= 0 {
			errs = append(errs, field.Invalid(at.Child(q.name), q.value.String(), "must be positive"))
		}
	}
	if t.AverageUtilization != nil && *t.AverageUtilization < 1 {
		errs = append(errs, field.Invalid(at.Child("averageUtilization"), *t.AverageUtilization, "must be greater than 0"))
	}
	return errs
}

func validateScalingRules(rules *autoscalingv2.HPAScalingRules, at *field.Path) field.ErrorList {
	if rules == nil {
		return nil
	}
	errs := validate.Between(ptr.Deref(rules.StabilizationWindowSeconds, 0), 0, maxScalingWindow, at.Child("stabilizationWindowSeconds"))
	if rules.SelectPolicy != nil {
		choices := []autoscalingv2.ScalingPolicySelect{autoscalingv2.DisabledPolicySelect, autoscalingv2.MaxChangePolicySelect, autoscalingv2.MinChangePolicySelect}
		errs = append(errs, validate.OneOf(*rules.SelectPolicy, choices, at.Child("selectPolicy"))...)
	}
	if t := rules.Tolerance; t != nil && t.Sign() < 0 {
		errs = append(errs, field.Invalid(at.Child("tolerance"), t.String(), validate.NegativeMessage))
	}
	switch n := len(rules.Policies); {
	case n == 0:
		return append(errs, field.Required(at.Child("policies"), "must specify at least one Policy"))
	case n > maxScalingItems:
		return append(errs, field.TooMany(at.Child("policies"), n, maxScalingItems))
	}
	for i, policy := range rules.Policies {
		at := at.Child("policies").Index(i)
		types := []autoscalingv2.HPAScalingPolicyType{autoscalingv2.PercentScalingPolicy, autoscalingv2.PodsScalingPolicy}
		errs = append(errs, validate.OneOf(policy.Type, types, at.Child("type"))...)
		errs = append(errs, validate.Between(policy.Value, 1, math.MaxInt32, at.Child("value"))...)
		errs = append(errs, validate.Between(policy.PeriodSeconds, 1, maxScalingPeriod, at.Child("periodSeconds"))...)
	}
	return errs
}
