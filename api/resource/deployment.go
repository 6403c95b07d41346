package resource

import (
	"fmt"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource/internal/defaults"
	"github.com/shepherd-project/shepherd/api/resource/internal/podspec"
	"github.com/shepherd-project/shepherd/api/resource/internal/table"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
)

var deploymentKind = define(
	Kind{
		GVK: appsv1.SchemeGroupVersion.WithKind("Deployment"), Resource: "deployments", Singular: "deployment",
		ShortNames: []string{"deploy"}, Categories: []string{"all"}, Namespaced: true, UnconditionalUpdate: true,
		Subresources: []Subresource{scaleSubresource},
		Scale: scaleOf(func(d *appsv1.Deployment) (*int32, int32, *metav1.LabelSelector) {
			return d.Spec.Replicas, d.Status.Replicas, d.Spec.Selector
		}, func(d *appsv1.Deployment, n int32) { d.Spec.Replicas = &n }),
	},
	func() *appsv1.Deployment { return &appsv1.Deployment{} },
	func() runtime.Object { return &appsv1.DeploymentList{} },
	strategy[*appsv1.Deployment]{
		name:                 apivalidation.NameIsDNSSubdomain,
		defaults:             defaultDeployment,
		create:               func(d *appsv1.Deployment) { d.Status = appsv1.DeploymentStatus{} },
		setStatus:            func(dst, src *appsv1.Deployment) { dst.Status = src.Status },
		spec:                 func(d *appsv1.Deployment) any { return []any{d.Spec, d.Annotations} }, // its ReplicaSets get the annotations
		update:               keepDataNodes[*appsv1.Deployment],
		validate:             validateDeployment,
		validateUpdate:       validateDeploymentUpdate,
		validateStatusUpdate: validateDeploymentStatusUpdate,
		columns: []metav1.TableColumnDefinition{
			table.NameColumn,
			table.Column("Ready", "string", "Number of the pod with ready state"),
			table.Column("Up-to-date", "string", appsv1.DeploymentStatus{}.SwaggerDoc()["updatedReplicas"]),
			table.Column("Available", "string", appsv1.DeploymentStatus{}.SwaggerDoc()["availableReplicas"]),
			table.AgeColumn,
			table.WideColumn("Containers", "string", "Names of each container in the template."),
			table.WideColumn("Images", "string", "Images referenced by each container in the template."),
			table.WideColumn("Selector", "string", appsv1.DeploymentSpec{}.SwaggerDoc()["selector"]),
		},
		row: func(d *appsv1.Deployment, now time.Time) []any {
			containers, images := table.ContainerCells(d.Spec.Template.Spec.Containers)
			return []any{
				d.Name, fmt.Sprintf("%d/%d", d.Status.ReadyReplicas, ptr.Deref(d.Spec.Replicas, 0)),
				int64(d.Status.UpdatedReplicas), int64(d.Status.AvailableReplicas), table.Age(d.CreationTimestamp, now),
				containers, images, metav1.FormatLabelSelector(d.Spec.Selector),
			}
		},
	},
)

// Defaults of a Deployment, as in Kubernetes.
const (
	defaultRevisionHistory  = 10
	defaultProgressDeadline = 600
	defaultRollingPercent   = "25%"
)

func defaultDeployment(d *appsv1.Deployment) {
	spec := &d.Spec
	if spec.Replicas == nil {
		spec.Replicas = ptr.To[int32](1)
	}
	defaults.Value(&spec.Strategy.Type, appsv1.RollingUpdateDeploymentStrategyType)
	if spec.Strategy.Type == appsv1.RollingUpdateDeploymentStrategyType {
		if spec.Strategy.RollingUpdate == nil {
			spec.Strategy.RollingUpdate = &appsv1.RollingUpdateDeployment{}
		}
		rolling := spec.Strategy.RollingUpdate
		if rolling.MaxUnavailable == nil {
			rolling.MaxUnavailable = ptr.To(intstr.FromString(defaultRollingPercent))
		}
		if rolling.MaxSurge == nil {
			rolling.MaxSurge = ptr.To(intstr.FromString(defaultRollingPercent))
		}
	}
	if spec.RevisionHistoryLimit == nil {
		spec.RevisionHistoryLimit = ptr.To[int32](defaultRevisionHistory)
	}
	if spec.ProgressDeadlineSeconds == nil {
		spec.ProgressDeadlineSeconds = ptr.To[int32](defaultProgressDeadline)
	}
	podspec.Default(&spec.Template.Spec)
}

func validateDeployment(d *appsv1.Deployment) field.ErrorList {
	s := &d.Spec
	errs := validate.NonNegative(int64(ptr.Deref(s.Replicas, 0)), specPath.Child("replicas"))
	errs = append(errs, validateSelector(s.Selector, &s.Template, "deployment")...)
	errs = append(errs, validateWorkloadTemplate(&s.Template, specPath.Child("template"), "Deployment")...)
	errs = append(errs, validateStrategy(&s.Strategy, specPath.Child("strategy"))...)
	if _, fenced := s.Template.Annotations[AnnotationFence]; fenced && s.Strategy.Type == appsv1.RollingUpdateDeploymentStrategyType {
		errs = append(errs, field.Invalid(specPath.Child("strategy", "type"), s.Strategy.Type,
			"must be Recreate with the annotation "+AnnotationFence+", because a rolling update runs a pod beside its replacement"))
	}
	errs = append(errs, validate.NonNegative(int64(s.MinReadySeconds), specPath.Child("minReadySeconds"))...)
	errs = append(errs, validate.NonNegative(int64(ptr.Deref(s.RevisionHistoryLimit, 0)), specPath.Child("revisionHistoryLimit"))...)
	if deadline := s.ProgressDeadlineSeconds; deadline != nil {
		at := specPath.Child("progressDeadlineSeconds")
		errs = append(errs, validate.NonNegative(int64(*deadline), at)...)
		if *deadline <= s.MinReadySeconds {
			errs = append(errs, field.Invalid(at, *deadline, "must be greater than minReadySeconds"))
		}
	}
	return append(errs, validateAutoRollback(d)...)
}

func validateStrategy(s *appsv1.DeploymentStrategy, path *field.Path) field.ErrorList {
	errs := validate.OneOf(s.Type, []appsv1.DeploymentStrategyType{appsv1.RecreateDeploymentStrategyType, appsv1.RollingUpdateDeploymentStrategyType}, path.Child("type"))
	rolling := path.Child("rollingUpdate")
	switch {
	case s.Type == appsv1.RecreateDeploymentStrategyType && s.RollingUpdate != nil:
		errs = append(errs, field.Forbidden(rolling, "may not be specified when strategy `type` is '"+string(s.Type)+"'"))
	case s.Type == appsv1.RollingUpdateDeploymentStrategyType && s.RollingUpdate == nil:
		errs = append(errs, field.Required(rolling, "this should be defaulted and never be nil"))
	case s.Type == appsv1.RollingUpdateDeploymentStrategyType:
		unavailable, surge := rolling.Child("maxUnavailable"), rolling.Child("maxSurge")
		u, more := validate.IntOrPercent(s.RollingUpdate.MaxUnavailable, unavailable)
		errs = append(errs, more...)
		v, more := validate.IntOrPercent(s.RollingUpdate.MaxSurge, surge)
		errs = append(errs, more...)
		if u == 0 && v == 0 {
			errs = append(errs, field.Invalid(unavailable, s.RollingUpdate.MaxUnavailable, "may not be 0 when `maxSurge` is 0"))
		}
		if value := s.RollingUpdate.MaxUnavailable; value != nil && value.Type == intstr.String && u > 100 {
			errs = append(errs, field.Invalid(unavailable, value, "must not be greater than 100%"))
		}
	}
	return errs
}

func validateDeploymentUpdate(n, o *appsv1.Deployment) field.ErrorList {
	return apivalidation.ValidateImmutableField(n.Spec.Selector, o.Spec.Selector, specPath.Child("selector"))
}

func validateDeploymentStatusUpdate(n, o *appsv1.Deployment) field.ErrorList {
	s := &n.Status
	errs := validateCounts(statusCount{"replicas", s.Replicas}, statusCount{"updatedReplicas", s.UpdatedReplicas},
		statusCount{"readyReplicas", s.ReadyReplicas}, statusCount{"availableReplicas", s.AvailableReplicas})
	status := field.NewPath("status")
	errs = append(errs, validate.NonNegative(int64(s.UnavailableReplicas), status.Child("unavailableReplicas"))...)
	errs = append(errs, validateCounts(statusCount{"terminatingReplicas", ptr.Deref(s.TerminatingReplicas, 0)})...)
	errs = append(errs, validate.NonNegative(s.ObservedGeneration, status.Child("observedGeneration"))...)
	if s.AvailableReplicas > s.ReadyReplicas {
		errs = append(errs, field.Invalid(status.Child("availableReplicas"), s.AvailableReplicas, "cannot be greater than readyReplicas"))
	}
	return append(errs, validateCollisionCount(s.CollisionCount, o.Status.CollisionCount)...)
}
