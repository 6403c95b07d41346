package podspec

import (
	"strings"

	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
	"github.com/shepherd-project/shepherd/api/wire"
)

// mutableFieldsMessage is the message of Kubernetes for a change of an immutable pod field.
const mutableFieldsMessage = "pod updates may not change fields other than `spec.containers[*].image`,`spec.initContainers[*].image`," +
	"`spec.activeDeadlineSeconds`,`spec.tolerations` (only additions to existing tolerations)," +
	"`spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)"

// ValidateUpdate checks that an update changes only the mutable fields of a pod.
func ValidateUpdate(n, o *corev1.Pod) field.ErrorList {
	var errs field.ErrorList
	if len(n.Spec.Containers) != len(o.Spec.Containers) {
		return append(errs, field.Forbidden(specPath.Child("containers"), "pod updates may not add or remove containers"))
	}
	if len(n.Spec.InitContainers) != len(o.Spec.InitContainers) {
		return append(errs, field.Forbidden(specPath.Child("initContainers"), "pod updates may not add or remove containers"))
	}
	deadline := specPath.Child("activeDeadlineSeconds")
	switch now, was := n.Spec.ActiveDeadlineSeconds, o.Spec.ActiveDeadlineSeconds; {
	case was == nil:
	case now == nil:
		errs = append(errs, field.Invalid(deadline, now, "must not update from a positive integer to nil value"))
	case *now > *was:
		errs = append(errs, field.Invalid(deadline, *now, "must be less than or equal to previous value"))
	}
	errs = append(errs, validateTolerationsUpdate(n.Spec.Tolerations, o.Spec.Tolerations)...)
	errs = append(errs, validateGatesUpdate(n, o)...)
	errs = append(errs, validateAppArmorUpdate(n.Annotations, o.Annotations)...)
	if now, was := n.Annotations[wire.AnnotationFence], o.Annotations[wire.AnnotationFence]; now != was {
		errs = append(errs, field.Invalid(metadataPath.Child("annotations").Key(wire.AnnotationFence), now, apivalidation.FieldImmutableErrorMsg))
	}

	same := n.Spec.DeepCopy()
	for i := range same.Containers {
		same.Containers[i].Image = o.Spec.Containers[i].Image
	}
	for i := range same.InitContainers {
		same.InitContainers[i].Image = o.Spec.InitContainers[i].Image
	}
	same.ActiveDeadlineSeconds = o.Spec.ActiveDeadlineSeconds
	same.Tolerations = o.Spec.Tolerations
	same.SchedulingGates = o.Spec.SchedulingGates
	if was, now := o.Spec.TerminationGracePeriodSeconds, n.Spec.TerminationGracePeriodSeconds; was != nil && now != nil && *was < 0 && *now == 1 {
		same.TerminationGracePeriodSeconds = was
	}
	was := &o.Spec
	if len(o.Spec.SchedulingGates) > 0 {
		errs = append(errs, validateGatedNodeSelection(&n.Spec, &o.Spec)...)
		was = o.Spec.DeepCopy()
		clearNodeSelection(same)
		clearNodeSelection(was)
	}
	if changed := validate.ChangedFields(same, was); len(changed) > 0 {
		errs = append(errs, field.Forbidden(specPath, mutableFieldsMessage+"; changed: "+strings.Join(changed, ", ")))
	}
	return errs
}

func validateTolerationsUpdate(n, o []corev1.Toleration) field.ErrorList {
	for i := range o {
		kept := false
		for j := range n {
			same := n[j]
			same.TolerationSeconds = o[i].TolerationSeconds
			if apiequality.Semantic.DeepEqual(same, o[i]) {
				kept = true
				break
			}
		}
		if !kept {
			return field.ErrorList{field.Forbidden(specPath.Child("tolerations"), "existing toleration can not be modified except its tolerationSeconds")}
		}
	}
	return nil
}

func validateGatesUpdate(n, o *corev1.Pod) field.ErrorList {
	had := sets.New[string]()
	for _, gate := range o.Spec.SchedulingGates {
		had.Insert(gate.Name)
	}
	for i, gate := range n.Spec.SchedulingGates {
		if !had.Has(gate.Name) {
			return field.ErrorList{field.Forbidden(specPath.Child("schedulingGates").Index(i).Child("name"), "only deletion is allowed, but found new scheduling gate '"+gate.Name+"'")}
		}
	}
	return nil
}

// validateGatedNodeSelection checks a new node selector or node affinity of a pod with a scheduling
// gate. It may only narrow the set of nodes.
func validateGatedNodeSelection(n, o *corev1.PodSpec) field.ErrorList {
	for key, value := range o.NodeSelector {
		if now, ok := n.NodeSelector[key]; !ok || now != value {
			return field.ErrorList{field.Invalid(specPath.Child("nodeSelector"), n.NodeSelector, "only additions to spec.nodeSelector are allowed (no mutations or deletions)")}
		}
	}
	was, now := requiredNodeTerms(o), requiredNodeTerms(n)
	path := specPath.Child("affinity", "nodeAffinity", "requiredDuringSchedulingIgnoredDuringExecution", "nodeSelectorTerms")
	if len(was) > 0 && len(now) != len(was) { // terms are ORed, so another one would add nodes
		return field.ErrorList{field.Invalid(path, now, "no additions/deletions to non-empty NodeSelectorTerms list are allowed")}
	}
	var errs field.ErrorList
	for i := range was {
		matchesNone := len(was[i].MatchExpressions)+len(was[i].MatchFields) == 0
		if !hasPrefix(now[i].MatchExpressions, was[i].MatchExpressions) || !hasPrefix(now[i].MatchFields, was[i].MatchFields) ||
			matchesNone && !apiequality.Semantic.DeepEqual(now[i], was[i]) {
			errs = append(errs, field.Invalid(path.Index(i), now[i], "only additions are allowed (no mutations or deletions)"))
		}
	}
	return errs
}

func requiredNodeTerms(s *corev1.PodSpec) []corev1.NodeSelectorTerm {
	if s.Affinity == nil || s.Affinity.NodeAffinity == nil || s.Affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution == nil {
		return nil
	}
	return s.Affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution.NodeSelectorTerms
}

func hasPrefix(all, first []corev1.NodeSelectorRequirement) bool {
	return len(all) >= len(first) && apiequality.Semantic.DeepEqual(all[:len(first)], first)
}

// clearNodeSelection removes the node selector and the node affinity.
func clearNodeSelection(s *corev1.PodSpec) {
	s.NodeSelector = nil
	if s.Affinity == nil {
		return
	}
	if s.Affinity.NodeAffinity = nil; *s.Affinity == (corev1.Affinity{}) {
		s.Affinity = nil
	}
}

// ValidateStatusUpdate checks a write to a pod's status.
func ValidateStatusUpdate(n, o *corev1.Pod) field.ErrorList {
	status := field.NewPath("status")
	errs := validate.OneOf(n.Status.Phase, []corev1.PodPhase{
		"", corev1.PodPending, corev1.PodRunning, corev1.PodSucceeded, corev1.PodFailed, corev1.PodUnknown,
	}, status.Child("phase"))
	errs = append(errs, validateAppArmorUpdate(n.Annotations, o.Annotations)...)
	if o.Status.QOSClass != "" && n.Status.QOSClass != o.Status.QOSClass {
		errs = append(errs, field.Invalid(status.Child("qosClass"), n.Status.QOSClass, apivalidation.FieldImmutableErrorMsg))
	}
	seen := sets.New[string]()
	for i, ip := range n.Status.PodIPs {
		at := status.Child("podIPs").Index(i)
		errs = append(errs, validation.IsValidIPForLegacyField(at, ip.IP, false, nil)...)
		if seen.Has(ip.IP) {
			errs = append(errs, field.Duplicate(at, ip.IP))
		}
		seen.Insert(ip.IP)
	}
	for i, ip := range n.Status.HostIPs {
		errs = append(errs, validation.IsValidIPForLegacyField(status.Child("hostIPs").Index(i), ip.IP, false, nil)...)
	}
	if n.Status.NominatedNodeName != "" {
		errs = append(errs, validate.Invalid(n.Status.NominatedNodeName,
			apivalidation.NameIsDNSSubdomain(n.Status.NominatedNodeName, false), status.Child("nominatedNodeName"))...)
	}
	return errs
}
