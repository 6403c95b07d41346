package wire

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestStatesOfAPod(t *testing.T) {
	type states struct{ finished, active, ready bool }
	for name, c := range map[string]struct {
		phase   corev1.PodPhase
		ready   corev1.ConditionStatus
		deleted bool
		want    states
	}{
		"new":         {phase: corev1.PodPending, want: states{active: true}},
		"unready":     {phase: corev1.PodRunning, ready: corev1.ConditionFalse, want: states{active: true}},
		"unknown":     {phase: corev1.PodUnknown, ready: corev1.ConditionUnknown, want: states{active: true}},
		"ready":       {phase: corev1.PodRunning, ready: corev1.ConditionTrue, want: states{active: true, ready: true}},
		"terminating": {phase: corev1.PodRunning, ready: corev1.ConditionTrue, deleted: true, want: states{ready: true}},
		"succeeded":   {phase: corev1.PodSucceeded, want: states{finished: true}},
		"failed":      {phase: corev1.PodFailed, want: states{finished: true}},
	} {
		pod := &corev1.Pod{}
		pod.Status.Phase = c.phase
		pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.ContainersReady, Status: corev1.ConditionTrue}}
		if c.ready != "" {
			pod.Status.Conditions = append(pod.Status.Conditions, corev1.PodCondition{Type: corev1.PodReady, Status: c.ready})
		}
		if c.deleted {
			pod.DeletionTimestamp = &metav1.Time{}
		}
		if got := (states{PodFinished(pod), PodActive(pod), PodReady(pod)}); got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

func TestClaimsOfAPod(t *testing.T) {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "db-0"}}
	pod.Spec.Volumes = []corev1.Volume{
		{Name: "tmp", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}},
		{Name: "scratch", VolumeSource: corev1.VolumeSource{Ephemeral: &corev1.EphemeralVolumeSource{}}},
		{Name: "data", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "files"}}},
	}
	if got, want := PodClaims(pod), []string{"db-0-scratch", "files"}; !slices.Equal(got, want) {
		t.Errorf("PodClaims = %v, want %v", got, want)
	}
	if got, want := PersistentClaims(pod), []string{"files"}; !slices.Equal(got, want) {
		t.Errorf("PersistentClaims = %v, want %v", got, want)
	}
}

func TestOnlyAClaimThatAPodControlsIsEphemeral(t *testing.T) {
	for owner, want := range map[metav1.OwnerReference]bool{
		{Kind: "Pod", Controller: new(true)}:         true,
		{Kind: "Pod"}:                                false,
		{Kind: "StatefulSet", Controller: new(true)}: false,
	} {
		claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{OwnerReferences: []metav1.OwnerReference{owner}}}
		if got := ClaimEphemeral(claim); got != want {
			t.Errorf("owned by %v: got %t", &owner, got)
		}
	}
}
