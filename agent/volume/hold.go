package volume

import (
	"errors"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// HoldClaim keeps new pods that could write from mounting the local volume of a claim. An empty reason ends the hold.
// A pod without a controller may mount it, because that is how an operator deletes files in the volume.
func (m *Manager) HoldClaim(claim types.NamespacedName, reason string) {
	if reason == "" {
		m.heldClaims.Delete(claim)
		return
	}
	m.heldClaims.Store(claim, errors.New(reason))
}

func (m *Manager) checkNotHeld(r *request) error {
	if r.claim == nil || metav1.GetControllerOfNoCopy(r.pod) == nil || !MayWrite(r.pod, r.volume) {
		return nil
	}
	reason, _ := m.heldClaims.Load(types.NamespacedName{Namespace: r.claim.Namespace, Name: r.claim.Name})
	err, _ := reason.(error)
	return err
}

// MayWrite is false for a claim that a pod asks for read-only, or that all its mounts make read-only.
func MayWrite(pod *corev1.Pod, v *corev1.Volume) bool {
	if v.PersistentVolumeClaim != nil && v.PersistentVolumeClaim.ReadOnly {
		return false
	}
	var readOnly []bool
	for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		for _, mount := range c.VolumeMounts {
			if mount.Name == v.Name {
				readOnly = append(readOnly, mount.ReadOnly)
			}
		}
	}
	return len(readOnly) == 0 || slices.Contains(readOnly, false)
}
