package resource

import (
	"fmt"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"
)

// maxStatefulSetName leaves room for what follows the name: in the host names of pods
// "-" and an ordinal, in the label controller-revision-hash "-" and a hash.
const maxStatefulSetName = validation.DNS1123LabelMaxLength - len("-1234567890")

// statefulSetName: the names of the pods are host names, so this one is a part of them.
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
	errs := validateNonNegative(int64(ptr.Deref(spec.Replicas, 0)), specPath.Child("replicas"))
	errs = append(errs, validateNonNegative(int64(spec.MinReadySeconds), specPath.Child("minReadySeconds"))...)
	errs = append(errs, validateNonNegative(int64(ptr.Deref(spec.RevisionHistoryLimit, 0)), specPath.Child("revisionHistoryLimit"))...)
	if spec.Ordinals != nil {
		errs = append(errs, validateNonNegative(int64(spec.Ordinals.Start), specPath.Child("ordinals", "start"))...)
	}
	if spec.ServiceName != "" {
		errs = append(errs, validateStrings(spec.ServiceName, validation.IsDNS1123Label(spec.ServiceName), specPath.Child("serviceName"))...)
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
	return append(errs, validateTemplate(withClaims(spec), specPath.Child("template"), "StatefulSet")...)
}

func validateStatefulStrategy(s *appsv1.StatefulSetUpdateStrategy, path *field.Path) field.ErrorList {
	rolling := path.Child("rollingUpdate")
	switch s.Type {
	case "":
		return field.ErrorList{field.Required(path, "")}
	case appsv1.OnDeleteStatefulSetStrategyType:
		if s.RollingUpdate != nil {
			return field.ErrorList{field.Invalid(rolling, s.RollingUpdate,
				fmt.Sprintf("only allowed for updateStrategy '%s'", appsv1.RollingUpdateStatefulSetStrategyType))}
		}
		return nil
	case appsv1.RollingUpdateStatefulSetStrategyType:
	default:
		return field.ErrorList{field.Invalid(path, s, fmt.Sprintf("must be '%s' or '%s'",
			appsv1.RollingUpdateStatefulSetStrategyType, appsv1.OnDeleteStatefulSetStrategyType))}
	}
	if s.RollingUpdate == nil {
		return nil
	}
	errs := validateNonNegative(int64(ptr.Deref(s.RollingUpdate.Partition, 0)), rolling.Child("partition"))
	if most := s.RollingUpdate.MaxUnavailable; most != nil {
		n, more := validateShare(most, rolling.Child("maxUnavailable"))
		errs = append(errs, more...)
		if n == 0 && len(more) == 0 {
			errs = append(errs, field.Invalid(rolling.Child("maxUnavailable"), most, "cannot be 0"))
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
	return append(validateOneOf(p.WhenDeleted, allowed, path.Child("whenDeleted")), validateOneOf(p.WhenScaled, allowed, path.Child("whenScaled"))...)
}

// validateClaimTemplates judges each template as the claim that will be made of it.
func validateClaimTemplates(s *appsv1.StatefulSet) field.ErrorList {
	path := specPath.Child("volumeClaimTemplates")
	var errs field.ErrorList
	if n := len(s.Spec.VolumeClaimTemplates); n > maxClaimsOfPod {
		errs = append(errs, field.TooMany(path, n, maxClaimsOfPod))
	}
	seen := sets.New[string]()
	for i := range s.Spec.VolumeClaimTemplates {
		claim := s.Spec.VolumeClaimTemplates[i].DeepCopy()
		at := path.Index(i)
		errs = append(errs, validateStrings(claim.Name, validation.IsDNS1123Label(claim.Name), at.Child("metadata", "name"))...)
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
	errs = append(errs, validateNonNegative(s.ObservedGeneration, status.Child("observedGeneration"))...)
	if s.AvailableReplicas > s.ReadyReplicas {
		errs = append(errs, field.Invalid(status.Child("availableReplicas"), s.AvailableReplicas, "cannot be greater than status.readyReplicas"))
	}
	return append(errs, validateCollisions(s.CollisionCount, o.Status.CollisionCount)...)
}
