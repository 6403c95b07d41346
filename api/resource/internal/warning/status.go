package warning

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1validation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/shepherd-project/shepherd/api/resource/internal/resourcelist"
	"github.com/shepherd-project/shepherd/api/resource/internal/servicespec"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
)

// ForStatus returns Lenient warnings about a status that a client writes.
func ForStatus(obj runtime.Object) []string {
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
				if resourcelist.IsNative(name) {
					w.lenient(validate.OptionalOneOf(&name, status.Child(list), corev1.ResourceStorage)...)
				}
			}
		}
		check("allocatedResources", slices.Sorted(maps.Keys(o.Status.AllocatedResources)))
		check("allocatedResourceStatuses", slices.Sorted(maps.Keys(o.Status.AllocatedResourceStatuses)))
	}
	return w
}

func (w *warnings) podStatus(s *corev1.PodStatus, path *field.Path) {
	w.lenient(validate.NonNegative(s.ObservedGeneration, path.Child("observedGeneration"))...)
	for i, c := range s.Conditions {
		at := path.Child("conditions").Index(i)
		w.lenient(metav1validation.ValidateLabelName(string(c.Type), at.Child("type"))...)
		w.lenient(validate.NonNegative(c.ObservedGeneration, at.Child("observedGeneration"))...)
	}
	if len(s.HostIPs) > 0 && s.HostIPs[0].IP != s.HostIP {
		w.lenient(field.Invalid(path.Child("hostIPs").Index(0).Child("ip"), s.HostIPs[0].IP, "must be equal to `hostIP`"))
	}
	w.lenient(validate.Unique(s.HostIPs, func(ip corev1.HostIP) corev1.IPFamily { return servicespec.IPFamilyOf(ip.IP) }, path.Child("hostIPs"))...)
	w.lenient(validate.Unique(s.PodIPs, func(ip corev1.PodIP) corev1.IPFamily { return servicespec.IPFamilyOf(ip.IP) }, path.Child("podIPs"))...)
	for i, c := range s.ResourceClaimStatuses {
		w.lenient(field.Invalid(path.Child("resourceClaimStatuses").Index(i).Child("name"), c.Name, "must match the name of an entry in `spec.resourceClaims`"))
	}
}
