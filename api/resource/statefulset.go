package resource

import (
	"fmt"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource/internal/defaults"
	"github.com/shepherd-project/shepherd/api/resource/internal/podspec"
	"github.com/shepherd-project/shepherd/api/resource/internal/table"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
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
	strategy[*appsv1.StatefulSet]{
		name:                 statefulSetName,
		restore:              setClaimTemplateKinds,
		defaults:             defaultStatefulSet,
		create:               func(s *appsv1.StatefulSet) { s.Status = appsv1.StatefulSetStatus{} },
		setStatus:            func(dst, src *appsv1.StatefulSet) { dst.Status = src.Status },
		spec:                 func(s *appsv1.StatefulSet) any { return s.Spec },
		update:               keepDataNodes[*appsv1.StatefulSet],
		validate:             validateStatefulSet,
		validateUpdate:       validateStatefulSetUpdate,
		validateStatusUpdate: validateStatefulSetStatusUpdate,
		columns: []metav1.TableColumnDefinition{
			table.NameColumn,
			table.Column("Ready", "string", "Number of the pod with ready state"),
			table.AgeColumn,
			table.WideColumn("Containers", "string", "Names of each container in the template."),
			table.WideColumn("Images", "string", "Images referenced by each container in the template."),
		},
		row: func(s *appsv1.StatefulSet, now time.Time) []any {
			containers, images := table.ContainerCells(s.Spec.Template.Spec.Containers)
			return []any{
				s.Name, fmt.Sprintf("%d/%d", s.Status.ReadyReplicas, ptr.Deref(s.Spec.Replicas, 0)),
				table.Age(s.CreationTimestamp, now), containers, images,
			}
		},
	},
)

func defaultStatefulSet(s *appsv1.StatefulSet) {
	spec := &s.Spec
	defaults.Value(&spec.PodManagementPolicy, appsv1.OrderedReadyPodManagement)
	if spec.UpdateStrategy.Type == "" { // an explicit type gets no rollingUpdate, which would block a patch to OnDelete
		spec.UpdateStrategy.Type = appsv1.RollingUpdateStatefulSetStrategyType
		defaults.Pointer(&spec.UpdateStrategy.RollingUpdate, appsv1.RollingUpdateStatefulSetStrategy{})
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
	defaults.Value(&spec.PersistentVolumeClaimRetentionPolicy.WhenDeleted, appsv1.RetainPersistentVolumeClaimRetentionPolicyType)
	defaults.Value(&spec.PersistentVolumeClaimRetentionPolicy.WhenScaled, appsv1.RetainPersistentVolumeClaimRetentionPolicyType)
	if spec.Replicas == nil {
		spec.Replicas = ptr.To[int32](1)
	}
	if spec.RevisionHistoryLimit == nil {
		spec.RevisionHistoryLimit = ptr.To[int32](defaultRevisionHistory)
	}
	for i := range spec.VolumeClaimTemplates {
		persistentVolumeClaimKind.Default(&spec.VolumeClaimTemplates[i])
	}
	setClaimTemplateKinds(s)
	podspec.Default(&spec.Template.Spec)
}

// setClaimTemplateKinds sets the apiVersion and kind of each template, which protobuf does not store.
func setClaimTemplateKinds(s *appsv1.StatefulSet) {
	for i := range s.Spec.VolumeClaimTemplates {
		s.Spec.VolumeClaimTemplates[i].SetGroupVersionKind(corev1.SchemeGroupVersion.WithKind("PersistentVolumeClaim"))
	}
}

// maxStatefulSetName leaves space for the suffixes: "-" and an ordinal in the hostnames of pods, and
// "-" and a hash in the label controller-revision-hash.
const maxStatefulSetName = validation.DNS1123LabelMaxLength - len("-1234567890")

// statefulSetName requires a short DNS label, because the name becomes part of the pods' hostnames.
func statefulSetName(name string, prefix bool) []string {
	if prefix && len(name) > 1 && name[len(name)-1] == '-' {
		name = name[:len(name)-1]
	}
	msgs := validation.IsDNS1123Label(name)
	if len(name) > maxStatefulSetName {
		msgs = append(msgs, fmt.Sprintf("must be no more than %d characters, because host names of pods begin with it", maxStatefulSetName))
	}
	return msgs
}

func validateStatefulSet(s *appsv1.StatefulSet) field.ErrorList {
	spec := &s.Spec
	errs := validate.NonNegative(int64(ptr.Deref(spec.Replicas, 0)), specPath.Child("replicas"))
	errs = append(errs, validate.NonNegative(int64(spec.MinReadySeconds), specPath.Child("minReadySeconds"))...)
	errs = append(errs, validate.NonNegative(int64(ptr.Deref(spec.RevisionHistoryLimit, 0)), specPath.Child("revisionHistoryLimit"))...)
	if spec.Ordinals != nil {
		errs = append(errs, validate.NonNegative(int64(spec.Ordinals.Start), specPath.Child("ordinals", "start"))...)
	}
	if spec.ServiceName != "" {
		errs = append(errs, validate.Invalid(spec.ServiceName, validation.IsDNS1123Label(spec.ServiceName), specPath.Child("serviceName"))...)
	}
	policy := specPath.Child("podManagementPolicy")
	switch spec.PodManagementPolicy {
	case "":
		errs = append(errs, field.Required(policy, ""))
	case appsv1.OrderedReadyPodManagement, appsv1.ParallelPodManagement:
	default:
		errs = append(errs, field.Invalid(policy, spec.PodManagementPolicy,
			fmt.Sprintf("must be '%s' or '%s'", appsv1.OrderedReadyPodManagement, appsv1.ParallelPodManagement)))
	}
	errs = append(errs, validateStatefulStrategy(&spec.UpdateStrategy, specPath.Child("updateStrategy"))...)
	errs = append(errs, validateRetention(spec.PersistentVolumeClaimRetentionPolicy, specPath.Child("persistentVolumeClaimRetentionPolicy"))...)
	errs = append(errs, validateSelector(spec.Selector, &spec.Template, "statefulset")...)
	errs = append(errs, validateClaimTemplates(s)...)
	return append(errs, validateWorkloadTemplate(withClaims(spec), specPath.Child("template"), "StatefulSet")...)
}

func validateStatefulStrategy(s *appsv1.StatefulSetUpdateStrategy, path *field.Path) field.ErrorList {
	rolling := path.Child("rollingUpdate")
	switch s.Type {
	case "":
		return field.ErrorList{field.Required(path, "")}
	case appsv1.OnDeleteStatefulSetStrategyType, appsv1.RecreateStatefulSetStrategyType:
		if s.RollingUpdate != nil {
			return field.ErrorList{field.Invalid(rolling, s.RollingUpdate,
				fmt.Sprintf("only allowed for updateStrategy '%s'", appsv1.RollingUpdateStatefulSetStrategyType))}
		}
		return nil
	case appsv1.RollingUpdateStatefulSetStrategyType:
	default:
		return field.ErrorList{field.Invalid(path, s, fmt.Sprintf("must be '%s', '%s', or '%s'",
			appsv1.RollingUpdateStatefulSetStrategyType, appsv1.OnDeleteStatefulSetStrategyType, appsv1.RecreateStatefulSetStrategyType))}
	}
	if s.RollingUpdate == nil {
		return nil
	}
	errs := validate.NonNegative(int64(ptr.Deref(s.RollingUpdate.Partition, 0)), rolling.Child("partition"))
	if unavailable := s.RollingUpdate.MaxUnavailable; unavailable != nil {
		n, more := validate.IntOrPercentUpTo100(unavailable, rolling.Child("maxUnavailable"))
		errs = append(errs, more...)
		if n == 0 && len(more) == 0 {
			errs = append(errs, field.Invalid(rolling.Child("maxUnavailable"), unavailable, "cannot be 0"))
		}
	}
	return errs
}

func validateRetention(p *appsv1.StatefulSetPersistentVolumeClaimRetentionPolicy, path *field.Path) field.ErrorList {
	if p == nil {
		return nil
	}
	allowed := []appsv1.PersistentVolumeClaimRetentionPolicyType{
		appsv1.DeletePersistentVolumeClaimRetentionPolicyType, appsv1.RetainPersistentVolumeClaimRetentionPolicyType,
	}
	return append(validate.OneOf(p.WhenDeleted, allowed, path.Child("whenDeleted")), validate.OneOf(p.WhenScaled, allowed, path.Child("whenScaled"))...)
}

// validateClaimTemplates validates each template as the claim that will be created from it.
func validateClaimTemplates(s *appsv1.StatefulSet) field.ErrorList {
	path := specPath.Child("volumeClaimTemplates")
	var errs field.ErrorList
	if n := len(s.Spec.VolumeClaimTemplates); n > podspec.MaxClaims {
		errs = append(errs, field.TooMany(path, n, podspec.MaxClaims))
	}
	seen := sets.New[string]()
	for i := range s.Spec.VolumeClaimTemplates {
		claim := s.Spec.VolumeClaimTemplates[i].DeepCopy()
		at := path.Index(i)
		errs = append(errs, validate.Invalid(claim.Name, validation.IsDNS1123Label(claim.Name), at.Child("metadata", "name"))...)
		if seen.Has(claim.Name) {
			errs = append(errs, field.Duplicate(at.Child("metadata", "name"), claim.Name))
		}
		seen.Insert(claim.Name)
		claim.Namespace = s.Namespace
		for _, e := range persistentVolumeClaimKind.Validate(claim) {
			e.Field = at.String() + "." + e.Field
			errs = append(errs, e)
		}
	}
	return errs
}

// withClaims is the template with a volume for each claim, so that containers can mount
// them. What kind of volume it is does not matter here.
func withClaims(s *appsv1.StatefulSetSpec) *corev1.PodTemplateSpec {
	if len(s.VolumeClaimTemplates) == 0 {
		return &s.Template
	}
	template := s.Template.DeepCopy()
	named := sets.New[string]()
	for _, v := range template.Spec.Volumes {
		named.Insert(v.Name)
	}
	for _, claim := range s.VolumeClaimTemplates {
		if !named.Has(claim.Name) {
			template.Spec.Volumes = append(template.Spec.Volumes, corev1.Volume{Name: claim.Name,
				VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim.Name}}})
			named.Insert(claim.Name)
		}
	}
	return template
}

func validateStatefulSetUpdate(n, o *appsv1.StatefulSet) field.ErrorList {
	fixed := n.Spec.DeepCopy()
	fixed.Replicas, fixed.Ordinals, fixed.Template = o.Spec.Replicas, o.Spec.Ordinals, o.Spec.Template
	fixed.UpdateStrategy, fixed.RevisionHistoryLimit, fixed.MinReadySeconds = o.Spec.UpdateStrategy, o.Spec.RevisionHistoryLimit, o.Spec.MinReadySeconds
	fixed.PersistentVolumeClaimRetentionPolicy = o.Spec.PersistentVolumeClaimRetentionPolicy
	if apiequality.Semantic.DeepEqual(*fixed, o.Spec) {
		return nil
	}
	return field.ErrorList{field.Forbidden(specPath, "updates to statefulset spec for fields other than 'replicas', 'ordinals', 'template', "+
		"'updateStrategy', 'revisionHistoryLimit', 'persistentVolumeClaimRetentionPolicy' and 'minReadySeconds' are forbidden")}
}

func validateStatefulSetStatusUpdate(n, o *appsv1.StatefulSet) field.ErrorList {
	s, status := &n.Status, field.NewPath("status")
	errs := validateCounts(statusCount{"replicas", s.Replicas}, statusCount{"readyReplicas", s.ReadyReplicas},
		statusCount{"currentReplicas", s.CurrentReplicas}, statusCount{"updatedReplicas", s.UpdatedReplicas},
		statusCount{"availableReplicas", s.AvailableReplicas})
	errs = append(errs, validate.NonNegative(s.ObservedGeneration, status.Child("observedGeneration"))...)
	if s.AvailableReplicas > s.ReadyReplicas {
		errs = append(errs, field.Invalid(status.Child("availableReplicas"), s.AvailableReplicas, "cannot be greater than status.readyReplicas"))
	}
	return append(errs, validateCollisionCount(s.CollisionCount, o.Status.CollisionCount)...)
}
