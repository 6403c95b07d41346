package builtin

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// warnOfClaimInUse tells whoever deletes the claim of a running pod, because nothing happens until that pod ends.
// An object that cannot be read only costs the warning.
func (s *Steps) warnOfClaimInUse(r *Request) {
	claim, isClaim := r.Old.(*corev1.PersistentVolumeClaim)
	if !isClaim || r.Operation != Delete || r.Controller {
		return
	}
	volume, found, err := resource.Get[*corev1.PersistentVolume](s.Decoder, r.View, "persistentvolumes", "", claim.Spec.VolumeName)
	if err != nil || !found {
		return
	}
	if pod := s.holderOf(r.View, claim); pod != "" {
		r.warn([]string{fmt.Sprintf("pod %s uses claim %s. When that pod ends or is replaced, the claim goes, and %s. "+
			"`sheepctl doctor` says how to keep the data", pod, claim.Name, resource.FateOfDeletedClaim(volume))})
	}
}

// holderOf returns a pod that would keep the claim after its deletion, or "".
func (s *Steps) holderOf(view *fsm.View, claim *corev1.PersistentVolumeClaim) string {
	for stored := range view.List("pods", claim.Namespace) {
		pod, found, err := resource.Get[*corev1.Pod](s.Decoder, view, "pods", claim.Namespace, stored.Key.Name)
		if err == nil && found && resource.HoldsDeletedClaim(pod, claim.Name) {
			return pod.Name
		}
	}
	return ""
}
