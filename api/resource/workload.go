package resource

import (
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metav1validation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource/internal/podspec"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
)

// validateSelector checks a workload's selector against its template.
func validateSelector(selector *metav1.LabelSelector, template *corev1.PodTemplateSpec, kind string) field.ErrorList {
	path := specPath.Child("selector")
	if selector == nil {
		return field.ErrorList{field.Required(path, "")}
	}
	errs := metav1validation.ValidateLabelSelector(selector, metav1validation.LabelSelectorValidationOptions{}, path)
	if len(selector.MatchLabels)+len(selector.MatchExpressions) == 0 {
		errs = append(errs, field.Invalid(path, selector, "empty selector is invalid for "+kind))
	}
	parsed, err := metav1.LabelSelectorAsSelector(selector)
	if err != nil {
		return append(errs, field.Invalid(path, selector, "invalid label selector"))
	}
	if !parsed.Empty() && !parsed.Matches(labels.Set(template.Labels)) {
		errs = append(errs, field.Invalid(specPath.Child("template", "metadata", "labels"), template.Labels, "`selector` does not match template `labels`"))
	}
	return errs
}

// statusCount is a number in a workload's status.
type statusCount struct {
	name  string
	value int32
}

// validateCounts checks that the counts are not negative, and that none exceeds the first one, the replicas.
func validateCounts(counts ...statusCount) field.ErrorList {
	var errs field.ErrorList
	status := field.NewPath("status")
	for i, c := range counts {
		errs = append(errs, validate.NonNegative(int64(c.value), status.Child(c.name))...)
		if i > 0 && c.value > counts[0].value {
			errs = append(errs, field.Invalid(status.Child(c.name), c.value, "cannot be greater than status.replicas"))
		}
	}
	return errs
}

// validateCollisionCount forbids a decrease, which would generate names that are already in use.
func validateCollisionCount(count, was *int32) field.ErrorList {
	if was != nil && ptr.Deref(count, -1) < *was {
		return field.ErrorList{field.Invalid(field.NewPath("status", "collisionCount"), count, "cannot be decremented")}
	}
	return validate.NonNegative(int64(ptr.Deref(count, 0)), field.NewPath("status", "collisionCount"))
}

// validateReplicaCounts checks the status of a ReplicaSet or a ReplicationController.
func validateReplicaCounts(replicas, labelled, ready, available int32, generation int64) field.ErrorList {
	errs := validateCounts(statusCount{"replicas", replicas}, statusCount{"fullyLabeledReplicas", labelled},
		statusCount{"readyReplicas", ready}, statusCount{"availableReplicas", available})
	errs = append(errs, validate.NonNegative(generation, field.NewPath("status", "observedGeneration"))...)
	if available > ready {
		errs = append(errs, field.Invalid(field.NewPath("status", "availableReplicas"), available, "cannot be greater than readyReplicas"))
	}
	return errs
}

// validateWorkloadTemplate checks the pod template of a workload whose pods run until they are deleted.
func validateWorkloadTemplate(t *corev1.PodTemplateSpec, path *field.Path, kind string) field.ErrorList {
	errs := podspec.ValidateTemplate(t, path)
	if kind == "DaemonSet" {
		errs = append(errs, podspec.ForbidFence(&t.ObjectMeta, path.Child("metadata"))...)
	}
	if t.Spec.RestartPolicy != corev1.RestartPolicyAlways {
		errs = append(errs, field.NotSupported(path.Child("spec", "restartPolicy"), t.Spec.RestartPolicy, []corev1.RestartPolicy{corev1.RestartPolicyAlways}))
	}
	if t.Spec.ActiveDeadlineSeconds != nil {
		errs = append(errs, field.Forbidden(path.Child("spec", "activeDeadlineSeconds"), "activeDeadlineSeconds in "+kind+" is not Supported"))
	}
	return errs
}
