package succession

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource"
)

// No replacement brings an ephemeral volume back, so none may wait for one.
func TestEphemeralVolumeIsNotAwaited(t *testing.T) {
	pod := corev1.Pod{Spec: corev1.PodSpec{NodeName: "lost", RestartPolicy: corev1.RestartPolicyAlways}}
	pod.Name = "web"
	pod.Spec.Volumes = []corev1.Volume{{Name: "scratch", VolumeSource: corev1.VolumeSource{Ephemeral: &corev1.EphemeralVolumeSource{}}}}
	var volume corev1.PersistentVolume
	volume.Name = "pvc-1"
	volume.Spec.Local = &corev1.LocalVolumeSource{Path: volume.Name}
	volume.Spec.ClaimRef = &corev1.ObjectReference{Name: "web-scratch"}
	volume.Spec.NodeAffinity = resource.OnNode("lost")
	if !resource.IsLocalData(&volume) || StrandedBy("lost", &pod, []corev1.PersistentVolume{volume}) {
		t.Error("the volume is not local, or the pod counts as stranded")
	}

	before := pod
	before.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
	got := Compare([]corev1.Pod{before}, []corev1.Pod{pod}, nil, func(*corev1.Pod) bool { return true })
	if len(got) != 1 || got[0].Why == "" || len(got[0].Claims) > 0 {
		t.Errorf("got %+v, want one workload that waits, but for no claim", got)
	}
}
