package builtin

import (
	"errors"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
)

// AnnotationViolations is the audit annotation of Pod Security.
const AnnotationViolations = "pod-security.kubernetes.io/audit-violations"

// checkPodSecurity refuses a pod that violates the level of its namespace. It warns of workloads
// that make such pods, and of a new level that existing pods violate.
func (s *Steps) checkPodSecurity(r *Request) error {
	pod, isPod := r.Object.(*corev1.Pod)
	controllersOtherObject := r.Controller && !isPod
	if r.Object == nil || controllersOtherObject {
		return nil
	}
	if before, ok := r.Old.(*corev1.Namespace); ok {
		warnings, err := resource.WarnOfPods(s.Decoder, r.View, r.Object.(*corev1.Namespace), before)
		r.Warnings = append(r.Warnings, warnings...)
		return err
	}
	keepsSecurityFields := r.Subresource == "status" || r.Subresource == "resize"
	if !resource.MakesPods(r.Object) || keepsSecurityFields {
		return nil
	}
	if r.Old != nil && resource.SameForPodSecurity(r.Old, r.Object) {
		return nil
	}
	security, err := resource.PodSecurityIn(s.Decoder, r.View, r.Namespace)
	if err != nil {
		return err
	}
	if isPod {
		if why := security.Refuses(pod); why != "" {
			return forbidden(r.Kind, pod, wire.WithCause(errors.New(why), wire.CausePodSecurity))
		}
	}
	if r.Controller {
		return nil
	}
	if text := security.Warns(r.Object); text != "" {
		r.Warnings = append(r.Warnings, text)
	}
	if text := security.Notes(r.Object); text != "" {
		r.Annotate(AnnotationViolations, text)
	}
	return nil
}
