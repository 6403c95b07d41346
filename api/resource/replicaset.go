package resource

import (
	"strconv"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource/internal/podspec"
	"github.com/shepherd-project/shepherd/api/resource/internal/table"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
)

var replicaSetKind = define(
	Kind{
		GVK: appsv1.SchemeGroupVersion.WithKind("ReplicaSet"), Resource: "replicasets", Singular: "replicaset",
		ShortNames: []string{"rs"}, Categories: []string{"all"}, Namespaced: true, UnconditionalUpdate: true,
		Subresources: []Subresource{scaleSubresource},
		Scale: scaleOf(func(r *appsv1.ReplicaSet) (*int32, int32, *metav1.LabelSelector) {
			return r.Spec.Replicas, r.Status.Replicas, r.Spec.Selector
		}, func(r *appsv1.ReplicaSet, n int32) { r.Spec.Replicas = &n }),
	},
	func() *appsv1.ReplicaSet { return &appsv1.ReplicaSet{} },
	func() runtime.Object { return &appsv1.ReplicaSetList{} },
	strategy[*appsv1.ReplicaSet]{
		name: apivalidation.NameIsDNSSubdomain,
		defaults: func(r *appsv1.ReplicaSet) {
			if r.Spec.Replicas == nil {
				r.Spec.Replicas = ptr.To[int32](1)
			}
			podspec.Default(&r.Spec.Template.Spec)
		},
		create:               func(r *appsv1.ReplicaSet) { r.Status = appsv1.ReplicaSetStatus{} },
		setStatus:            func(dst, src *appsv1.ReplicaSet) { dst.Status = src.Status },
		spec:                 func(r *appsv1.ReplicaSet) any { return r.Spec },
		update:               keepDataNodes[*appsv1.ReplicaSet],
		validate:             validateReplicaSet,
		validateUpdate:       validateReplicaSetUpdate,
		validateStatusUpdate: validateReplicaSetStatusUpdate,
		fields: func(r *appsv1.ReplicaSet) fields.Set {
			return fields.Set{"status.replicas": strconv.Itoa(int(r.Status.Replicas))}
		},
		columns: []metav1.TableColumnDefinition{
			table.NameColumn,
			table.Column("Desired", "integer", appsv1.ReplicaSetSpec{}.SwaggerDoc()["replicas"]),
			table.Column("Current", "integer", appsv1.ReplicaSetStatus{}.SwaggerDoc()["replicas"]),
			table.Column("Ready", "integer", appsv1.ReplicaSetStatus{}.SwaggerDoc()["readyReplicas"]),
			table.AgeColumn,
			table.WideColumn("Containers", "string", "Names of each container in the template."),
			table.WideColumn("Images", "string", "Images referenced by each container in the template."),
			table.WideColumn("Selector", "string", appsv1.ReplicaSetSpec{}.SwaggerDoc()["selector"]),
		},
		row: func(r *appsv1.ReplicaSet, now time.Time) []any {
			containers, images := table.ContainerCells(r.Spec.Template.Spec.Containers)
			return []any{
				r.Name, int64(ptr.Deref(r.Spec.Replicas, 0)), int64(r.Status.Replicas), int64(r.Status.ReadyReplicas),
				table.Age(r.CreationTimestamp, now), containers, images, metav1.FormatLabelSelector(r.Spec.Selector),
			}
		},
	},
)

func validateReplicaSet(r *appsv1.ReplicaSet) field.ErrorList {
	errs := validate.NonNegative(int64(ptr.Deref(r.Spec.Replicas, 0)), specPath.Child("replicas"))
	errs = append(errs, validate.NonNegative(int64(r.Spec.MinReadySeconds), specPath.Child("minReadySeconds"))...)
	errs = append(errs, validateSelector(r.Spec.Selector, &r.Spec.Template, "replicaset")...)
	return append(errs, validateWorkloadTemplate(&r.Spec.Template, specPath.Child("template"), "ReplicaSet")...)
}

func validateReplicaSetUpdate(n, o *appsv1.ReplicaSet) field.ErrorList {
	return apivalidation.ValidateImmutableField(n.Spec.Selector, o.Spec.Selector, specPath.Child("selector"))
}

func validateReplicaSetStatusUpdate(n, _ *appsv1.ReplicaSet) field.ErrorList {
	s := &n.Status
	return append(validateReplicaCounts(s.Replicas, s.FullyLabeledReplicas, s.ReadyReplicas, s.AvailableReplicas, s.ObservedGeneration),
		validateCounts(statusCount{"terminatingReplicas", ptr.Deref(s.TerminatingReplicas, 0)})...)
}
