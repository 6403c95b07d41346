package resource

import (
	"fmt"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"
)

var statefulSetKind = define(
	Kind{
		GVK: appsv1.SchemeGroupVersion.WithKind("StatefulSet"), Resource: "statefulsets", Singular: "statefulset",
		ShortNames: []string{"sts"}, Categories: []string{"all"}, Namespaced: true, UnconditionalUpdate: true,
		Subresources: []Subresource{scaleSubresource},
		Scale: scaleOf(func(s *appsv1.StatefulSet) (*int32, int32, *metav1.LabelSelector) {
			return s.Spec.Replicas, s.Status.Replicas, s.Spec.Selector
		}, func(s *appsv1.StatefulSet, n int32) { s.Spec.Replicas = &n }),
	},
	func() *appsv1.StatefulSet { return &appsv1.StatefulSet{} },
	func() runtime.Object { return &appsv1.StatefulSetList{} },
	typed[*appsv1.StatefulSet]{
		name:                 statefulSetName,
		restore:              nameClaimTemplates,
		defaults:             defaultStatefulSet,
		create:               func(s *appsv1.StatefulSet) { s.Status = appsv1.StatefulSetStatus{} },
		setStatus:            func(dst, src *appsv1.StatefulSet) { dst.Status = src.Status },
		spec:                 func(s *appsv1.StatefulSet) any { return s.Spec },
		validate:             validateStatefulSet,
		validateUpdate:       validateStatefulSetUpdate,
		validateStatusUpdate: validateStatefulSetStatusUpdate,
		columns: []metav1.TableColumnDefinition{
			nameColumn,
			column("Ready", "string", "Number of the pod with ready state"),
			ageColumn,
			wide("Containers", "string", "Names of each container in the template."),
			wide("Images", "string", "Images referenced by each container in the template."),
		},
		row: func(s *appsv1.StatefulSet, now time.Time) []any {
			containers, images := containerCells(s.Spec.Template.Spec.Containers)
			return []any{
				s.Name, fmt.Sprintf("%d/%d", s.Status.ReadyReplicas, ptr.Deref(s.Spec.Replicas, 0)),
				age(s.CreationTimestamp, now), containers, images,
			}
		},
	},
)

func defaultStatefulSet(s *appsv1.StatefulSet) {
	spec := &s.Spec
	setDefault(&spec.PodManagementPolicy, appsv1.OrderedReadyPodManagement)
	if spec.UpdateStrategy.Type == "" { // an explicit type gets no rollingUpdate, which would block a patch to OnDelete
		spec.UpdateStrategy.Type = appsv1.RollingUpdateStatefulSetStrategyType
		setPointer(&spec.UpdateStrategy.RollingUpdate, appsv1.RollingUpdateStatefulSetStrategy{})
	}
	if rolling := spec.UpdateStrategy.RollingUpdate; rolling != nil && spec.UpdateStrategy.Type == appsv1.RollingUpdateStatefulSetStrategyType {
		if rolling.Partition == nil {
			rolling.Partition = ptr.To[int32](0)
		}
		if rolling.MaxUnavailable == nil {
			rolling.MaxUnavailable = ptr.To(intstr.FromInt32(1))
		}
	}
	if spec.PersistentVolumeClaimRetentionPolicy == nil {
		spec.PersistentVolumeClaimRetentionPolicy = &appsv1.StatefulSetPersistentVolumeClaimRetentionPolicy{}
	}
	setDefault(&spec.PersistentVolumeClaimRetentionPolicy.WhenDeleted, appsv1.RetainPersistentVolumeClaimRetentionPolicyType)
	setDefault(&spec.PersistentVolumeClaimRetentionPolicy.WhenScaled, appsv1.RetainPersistentVolumeClaimRetentionPolicyType)
	if spec.Replicas == nil {
		spec.Replicas = ptr.To[int32](1)
	}
	if spec.RevisionHistoryLimit == nil {
		spec.RevisionHistoryLimit = ptr.To[int32](defaultRevisionHistory)
	}
	for i := range spec.VolumeClaimTemplates {
		persistentVolumeClaimKind.Default(&spec.VolumeClaimTemplates[i])
	}
	nameClaimTemplates(s)
	defaultPodSpec(&spec.Template.Spec)
}

// nameClaimTemplates gives each template its kind, which has no place in protobuf.
func nameClaimTemplates(s *appsv1.StatefulSet) {
	for i := range s.Spec.VolumeClaimTemplates {
		s.Spec.VolumeClaimTemplates[i].SetGroupVersionKind(corev1.SchemeGroupVersion.WithKind("PersistentVolumeClaim"))
	}
}
