package resource

import (
	"maps"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource/internal/podspec"
	"github.com/shepherd-project/shepherd/api/resource/internal/table"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
)

// A ReplicationController is the predecessor of ReplicaSet. Its selector is a plain map.
var replicationControllerKind = define(
	Kind{
		GVK: corev1.SchemeGroupVersion.WithKind("ReplicationController"), Resource: "replicationcontrollers", Singular: "replicationcontroller",
		ShortNames: []string{"rc"}, Categories: []string{"all"}, Namespaced: true, UnconditionalUpdate: true, OrphansByDefault: true,
		Subresources: []Subresource{scaleSubresource},
		Scale: scaleOf(func(r *corev1.ReplicationController) (*int32, int32, *metav1.LabelSelector) {
			return r.Spec.Replicas, r.Status.Replicas, &metav1.LabelSelector{MatchLabels: r.Spec.Selector}
		}, func(r *corev1.ReplicationController, n int32) { r.Spec.Replicas = &n }),
	},
	func() *corev1.ReplicationController { return &corev1.ReplicationController{} },
	func() runtime.Object { return &corev1.ReplicationControllerList{} },
	strategy[*corev1.ReplicationController]{
		name:                 apivalidation.NameIsDNSSubdomain,
		defaults:             defaultReplicationController,
		create:               func(r *corev1.ReplicationController) { r.Status = corev1.ReplicationControllerStatus{} },
		setStatus:            func(dst, src *corev1.ReplicationController) { dst.Status = src.Status },
		spec:                 func(r *corev1.ReplicationController) any { return r.Spec },
		update:               keepDataNodes[*corev1.ReplicationController],
		validate:             validateReplicationController,
		validateStatusUpdate: validateReplicationControllerStatusUpdate,
		fields: func(r *corev1.ReplicationController) fields.Set {
			return fields.Set{"status.replicas": strconv.Itoa(int(r.Status.Replicas))}
		},
		columns: []metav1.TableColumnDefinition{
			table.NameColumn,
			table.Column("Desired", "integer", corev1.ReplicationControllerSpec{}.SwaggerDoc()["replicas"]),
			table.Column("Current", "integer", corev1.ReplicationControllerStatus{}.SwaggerDoc()["replicas"]),
			table.Column("Ready", "integer", corev1.ReplicationControllerStatus{}.SwaggerDoc()["readyReplicas"]),
			table.AgeColumn,
			table.WideColumn("Containers", "string", "Names of each container in the template."),
			table.WideColumn("Images", "string", "Images referenced by each container in the template."),
			table.WideColumn("Selector", "string", corev1.ReplicationControllerSpec{}.SwaggerDoc()["selector"]),
		},
		row: func(r *corev1.ReplicationController, now time.Time) []any {
			containers, images := table.ContainerCells(ptr.Deref(r.Spec.Template, corev1.PodTemplateSpec{}).Spec.Containers)
			return []any{
				r.Name, int64(ptr.Deref(r.Spec.Replicas, 0)), int64(r.Status.Replicas), int64(r.Status.ReadyReplicas),
				table.Age(r.CreationTimestamp, now), containers, images, labels.FormatLabels(r.Spec.Selector),
			}
		},
	},
)

func defaultReplicationController(r *corev1.ReplicationController) {
	if r.Spec.Replicas == nil {
		r.Spec.Replicas = ptr.To[int32](1)
	}
	if r.Spec.Template == nil {
		return
	}
	if len(r.Spec.Selector) == 0 {
		r.Spec.Selector = maps.Clone(r.Spec.Template.Labels)
	}
	if len(r.Labels) == 0 {
		r.Labels = maps.Clone(r.Spec.Template.Labels)
	}
	podspec.Default(&r.Spec.Template.Spec)
}

func validateReplicationController(r *corev1.ReplicationController) field.ErrorList {
	s, template := &r.Spec, specPath.Child("template")
	errs := validate.NonNegative(int64(s.MinReadySeconds), specPath.Child("minReadySeconds"))
	errs = append(errs, validate.NonNegative(int64(ptr.Deref(s.Replicas, 0)), specPath.Child("replicas"))...)
	if len(s.Selector) == 0 {
		errs = append(errs, field.Required(specPath.Child("selector"), ""))
	}
	if s.Template == nil {
		return append(errs, field.Required(template, ""))
	}
	if len(s.Selector) > 0 && !labels.SelectorFromSet(s.Selector).Matches(labels.Set(s.Template.Labels)) {
		errs = append(errs, field.Invalid(template.Child("metadata", "labels"), s.Template.Labels, "`selector` does not match template `labels`"))
	}
	return append(errs, validateWorkloadTemplate(s.Template, template, "ReplicationController")...)
}

func validateReplicationControllerStatusUpdate(n, _ *corev1.ReplicationController) field.ErrorList {
	s := &n.Status
	return validateReplicaCounts(s.Replicas, s.FullyLabeledReplicas, s.ReadyReplicas, s.AvailableReplicas, s.ObservedGeneration)
}
