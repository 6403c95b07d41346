package resource

import (
	"maps"
	"math"
	"slices"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metav1validation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"
)

// StampStatus fills in the times that the server sets when a client writes a status.
func StampStatus(new, old runtime.Object, now time.Time) {
	stamp := metav1.NewTime(now.UTC().Truncate(time.Second))
	switch n := new.(type) {
	case *corev1.PersistentVolume:
		was, at := &old.(*corev1.PersistentVolume).Status, &n.Status.LastPhaseTransitionTime
		if n.Status.Phase != was.Phase && (*at == nil || (*at).Equal(was.LastPhaseTransitionTime)) {
			*at = ptr.To(stamp)
		}
		setDefault(at, was.LastPhaseTransitionTime.DeepCopy())
	case *certificatesv1.CertificateSigningRequest:
		for i := range n.Status.Conditions {
			c := &n.Status.Conditions[i]
			if was := requestCondition(old.(*certificatesv1.CertificateSigningRequest), c.Type); was != nil && was.Status == c.Status {
				setDefault(&c.LastTransitionTime, was.LastTransitionTime)
			}
			setDefault(&c.LastUpdateTime, stamp)
			setDefault(&c.LastTransitionTime, stamp)
		}
	}
}

// forStatus returns Lenient warnings about a status that a client writes.
func forStatus(obj runtime.Object) []string {
	var w warnings
	status := field.NewPath("status")
	switch o := obj.(type) {
	case *corev1.Pod:
		w.podStatus(&o.Status, status)
	case *policyv1.PodDisruptionBudget:
		w.lenient(metav1validation.ValidateConditions(o.Status.Conditions, status.Child("conditions"))...)
	case *corev1.PersistentVolumeClaim:
		check := func(list string, names []corev1.ResourceName) {
			for _, name := range names {
				w.lenient(metav1validation.ValidateLabelName(string(name), status.Child(list))...)
				if isNative(name) {
					w.lenient(validateOptional(&name, status.Child(list), corev1.ResourceStorage)...)
				}
			}
		}
		check("allocatedResources", slices.Sorted(maps.Keys(o.Status.AllocatedResources)))
		check("allocatedResourceStatuses", slices.Sorted(maps.Keys(o.Status.AllocatedResourceStatuses)))
	}
	return w
}

func (w *warnings) podStatus(s *corev1.PodStatus, path *field.Path) {
	w.lenient(validateNonNegative(s.ObservedGeneration, path.Child("observedGeneration"))...)
	for i, c := range s.Conditions {
		at := path.Child("conditions").Index(i)
		w.lenient(metav1validation.ValidateLabelName(string(c.Type), at.Child("type"))...)
		w.lenient(validateNonNegative(c.ObservedGeneration, at.Child("observedGeneration"))...)
	}
	if len(s.HostIPs) > 0 && s.HostIPs[0].IP != s.HostIP {
		w.lenient(field.Invalid(path.Child("hostIPs").Index(0).Child("ip"), s.HostIPs[0].IP, "must be equal to `hostIP`"))
	}
	w.lenient(validateUnique(s.HostIPs, func(ip corev1.HostIP) corev1.IPFamily { return familyOf(ip.IP) }, path.Child("hostIPs"))...)
	w.lenient(validateUnique(s.PodIPs, func(ip corev1.PodIP) corev1.IPFamily { return familyOf(ip.IP) }, path.Child("podIPs"))...)
	for i, c := range s.ResourceClaimStatuses {
		w.lenient(field.Invalid(path.Child("resourceClaimStatuses").Index(i).Child("name"), c.Name, "must match the name of an entry in `spec.resourceClaims`"))
	}
}

// validateJobStatusStrictly has the rules of Kubernetes that only give warnings here.
func validateJobStatusStrictly(j *batchv1.Job) (errs field.ErrorList) {
	s, path := &j.Status, field.NewPath("status")
	if s.CompletionTime != nil && !JobIs(j, batchv1.JobComplete) {
		errs = append(errs, field.Invalid(path.Child("completionTime"), s.CompletionTime, "cannot set completionTime when there is no Complete=True condition"))
	}
	if ready := ptr.Deref(s.Ready, 0); ready > s.Active {
		errs = append(errs, field.Invalid(path.Child("ready"), ready, "cannot set more ready pods than active"))
	}
	completed, badCompleted := ParseIndexes(s.CompletedIndexes, math.MaxInt32)
	failed, badFailed := ParseIndexes(ptr.Deref(s.FailedIndexes, ""), math.MaxInt32)
	if badCompleted == nil && badFailed == nil && completed.Common(failed) > 0 {
		errs = append(errs, field.Invalid(path.Child("failedIndexes"), s.FailedIndexes, "failedIndexes and completedIndexes overlap"))
	}
	if u := s.UncountedTerminatedPods; u != nil {
		uids, at := slices.Concat(u.Succeeded, u.Failed), path.Child("uncountedTerminatedPods")
		if slices.Contains(uids, "") || len(repeats(uids, itself)) > 0 {
			errs = append(errs, field.Invalid(at, u, "UIDs must be unique and not empty"))
		}
	}
	return errs
}
