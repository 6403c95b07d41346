package resource

import (
	"time"

	appsv1 "k8s.io/api/apps/v1"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource/internal/defaults"
	"github.com/shepherd-project/shepherd/api/resource/internal/podspec"
	"github.com/shepherd-project/shepherd/api/resource/internal/table"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
)

var daemonSetKind = define(
	Kind{
		GVK: appsv1.SchemeGroupVersion.WithKind("DaemonSet"), Resource: "daemonsets", Singular: "daemonset",
		ShortNames: []string{"ds"}, Categories: []string{"all"}, Namespaced: true, UnconditionalUpdate: true,
	},
	func() *appsv1.DaemonSet { return &appsv1.DaemonSet{} },
	func() runtime.Object { return &appsv1.DaemonSetList{} },
	strategy[*appsv1.DaemonSet]{
		name:           apivalidation.NameIsDNSSubdomain,
		defaults:       defaultDaemonSet,
		create:         func(d *appsv1.DaemonSet) { d.Status = appsv1.DaemonSetStatus{} },
		setStatus:      func(dst, src *appsv1.DaemonSet) { dst.Status = src.Status },
		spec:           func(d *appsv1.DaemonSet) any { return d.Spec },
		validate:       validateDaemonSet,
		validateUpdate: validateDaemonSetUpdate,
		validateStatusUpdate: func(n, o *appsv1.DaemonSet) field.ErrorList {
			return validateDaemonSetStatus(&n.Status, &o.Status)
		},
		columns: []metav1.TableColumnDefinition{
			table.NameColumn,
			table.Column("Desired", "integer", appsv1.DaemonSetStatus{}.SwaggerDoc()["desiredNumberScheduled"]),
			table.Column("Current", "integer", appsv1.DaemonSetStatus{}.SwaggerDoc()["currentNumberScheduled"]),
			table.Column("Ready", "integer", appsv1.DaemonSetStatus{}.SwaggerDoc()["numberReady"]),
			table.Column("Up-to-date", "integer", appsv1.DaemonSetStatus{}.SwaggerDoc()["updatedNumberScheduled"]),
			table.Column("Available", "integer", appsv1.DaemonSetStatus{}.SwaggerDoc()["numberAvailable"]),
			table.Column("Node Selector", "string", "The labels that a node must have."),
			table.AgeColumn,
			table.WideColumn("Containers", "string", "Names of each container in the template."),
			table.WideColumn("Images", "string", "Images referenced by each container in the template."),
			table.WideColumn("Selector", "string", appsv1.DaemonSetSpec{}.SwaggerDoc()["selector"]),
		},
		row: func(d *appsv1.DaemonSet, now time.Time) []any {
			containers, images := table.ContainerCells(d.Spec.Template.Spec.Containers)
			s := &d.Status
			return []any{
				d.Name, int64(s.DesiredNumberScheduled), int64(s.CurrentNumberScheduled), int64(s.NumberReady),
				int64(s.UpdatedNumberScheduled), int64(s.NumberAvailable), labels.FormatLabels(d.Spec.Template.Spec.NodeSelector),
				table.Age(d.CreationTimestamp, now), containers, images, metav1.FormatLabelSelector(d.Spec.Selector),
			}
		},
	},
)

func defaultDaemonSet(d *appsv1.DaemonSet) {
	strategy := &d.Spec.UpdateStrategy
	defaults.Value(&strategy.Type, appsv1.RollingUpdateDaemonSetStrategyType)
	if strategy.Type == appsv1.RollingUpdateDaemonSetStrategyType {
		if strategy.RollingUpdate == nil {
			strategy.RollingUpdate = &appsv1.RollingUpdateDaemonSet{}
		}
		if strategy.RollingUpdate.MaxUnavailable == nil {
			strategy.RollingUpdate.MaxUnavailable = ptr.To(intstr.FromInt32(1))
		}
		if strategy.RollingUpdate.MaxSurge == nil {
			strategy.RollingUpdate.MaxSurge = ptr.To(intstr.FromInt32(0))
		}
	}
	if d.Spec.RevisionHistoryLimit == nil {
		d.Spec.RevisionHistoryLimit = ptr.To[int32](defaultRevisionHistory)
	}
	podspec.Default(&d.Spec.Template.Spec)
}

func validateDaemonSet(d *appsv1.DaemonSet) field.ErrorList {
	s := &d.Spec
	errs := validateSelector(s.Selector, &s.Template, "daemonset")
	errs = append(errs, validateWorkloadTemplate(&s.Template, specPath.Child("template"), "DaemonSet")...)
	errs = append(errs, validate.NonNegative(int64(s.MinReadySeconds), specPath.Child("minReadySeconds"))...)
	errs = append(errs, validate.NonNegative(int64(ptr.Deref(s.RevisionHistoryLimit, 0)), specPath.Child("revisionHistoryLimit"))...)
	strategy := specPath.Child("updateStrategy")
	switch s.UpdateStrategy.Type {
	case appsv1.OnDeleteDaemonSetStrategyType:
	case appsv1.RollingUpdateDaemonSetStrategyType:
		if s.UpdateStrategy.RollingUpdate == nil {
			return append(errs, field.Required(strategy.Child("rollingUpdate"), ""))
		}
		errs = append(errs, validateDaemonRollout(s.UpdateStrategy.RollingUpdate, strategy.Child("rollingUpdate"))...)
	default:
		errs = append(errs, field.NotSupported(strategy, s.UpdateStrategy.Type,
			[]appsv1.DaemonSetUpdateStrategyType{appsv1.RollingUpdateDaemonSetStrategyType, appsv1.OnDeleteDaemonSetStrategyType}))
	}
	return errs
}

// validateDaemonRollout requires exactly one of maxUnavailable and maxSurge to be non-zero.
func validateDaemonRollout(r *appsv1.RollingUpdateDaemonSet, path *field.Path) field.ErrorList {
	unavailable, errs := validate.IntOrPercentUpTo100(r.MaxUnavailable, path.Child("maxUnavailable"))
	surge, more := validate.IntOrPercentUpTo100(r.MaxSurge, path.Child("maxSurge"))
	errs = append(errs, more...)
	switch {
	case unavailable != 0 && surge != 0:
		errs = append(errs, field.Invalid(path.Child("maxSurge"), r.MaxSurge, "may not be set when maxUnavailable is non-zero"))
	case unavailable == 0 && surge == 0:
		errs = append(errs, field.Required(path.Child("maxUnavailable"), "cannot be 0 when maxSurge is 0"))
	}
	return errs
}

func validateDaemonSetUpdate(n, o *appsv1.DaemonSet) field.ErrorList {
	return apivalidation.ValidateImmutableField(n.Spec.Selector, o.Spec.Selector, specPath.Child("selector"))
}

func validateDaemonSetStatus(n, o *appsv1.DaemonSetStatus) field.ErrorList {
	status := field.NewPath("status")
	errs := validate.NonNegative(n.ObservedGeneration, status.Child("observedGeneration"))
	for _, c := range []statusCount{
		{"currentNumberScheduled", n.CurrentNumberScheduled}, {"numberMisscheduled", n.NumberMisscheduled},
		{"desiredNumberScheduled", n.DesiredNumberScheduled}, {"numberReady", n.NumberReady},
		{"updatedNumberScheduled", n.UpdatedNumberScheduled}, {"numberAvailable", n.NumberAvailable},
		{"numberUnavailable", n.NumberUnavailable},
	} {
		errs = append(errs, validate.NonNegative(int64(c.value), status.Child(c.name))...)
	}
	return append(errs, validateCollisionCount(n.CollisionCount, o.CollisionCount)...)
}
