package succession

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource"
)

func TestStrandedBy(t *testing.T) {
	var volume corev1.PersistentVolume
	volume.Name = "pvc-1"
	volume.Annotations = map[string]string{"pv.kubernetes.io/provisioned-by": resource.LocalProvisioner}
	volume.Finalizers = []string{resource.FinalizerLocalData}
	volume.Spec.Local = &corev1.LocalVolumeSource{Path: volume.Name}
	volume.Spec.ClaimRef = &corev1.ObjectReference{Name: "data"}
	volume.Spec.NodeAffinity = resource.OnNode("lost")
	for name, c := range map[string]struct {
		node, claim   string
		crashed, want bool
	}{
		"still there":     {node: "lost", claim: "data", want: true},
		"evicted":         {claim: "data", want: true},
		"broken before":   {node: "lost", claim: "data", crashed: true},
		"another's claim": {claim: "other"},
	} {
		source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: c.claim}}
		pod := &corev1.Pod{Spec: corev1.PodSpec{NodeName: c.node, Volumes: []corev1.Volume{{VolumeSource: source}}}}
		if c.crashed {
			pod.Status.ContainerStatuses = []corev1.ContainerStatus{{}}
		}
		if got := StrandedBy("lost", pod, []corev1.PersistentVolume{volume}); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
