package volumes

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// addScratch adds the pod job on node a, whose ephemeral claim job-scratch has the volume plain.
func addScratch(t *testing.T, c *Client, phase corev1.PodPhase) {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "job", OwnerReferences: []metav1.OwnerReference{{Controller: new(true)}}}}
	pod.Spec.NodeName, pod.Status.Phase = "a", phase
	pod.Spec.Volumes = []corev1.Volume{{Name: "scratch", VolumeSource: corev1.VolumeSource{Ephemeral: &corev1.EphemeralVolumeSource{}}}}
	if _, err := c.API.Pods("shop").Create(t.Context(), pod, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "job-scratch"}}
	claim.OwnerReferences = []metav1.OwnerReference{{Kind: "Pod", Name: "job", Controller: new(true)}}
	claim.Spec.VolumeName, claim.Status.Phase = "plain", corev1.ClaimBound
	if _, err := c.API.PersistentVolumeClaims("shop").Create(t.Context(), claim, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
}

func TestEphemeralClaimIsInUseUntilItsPodFinishes(t *testing.T) {
	for phase, want := range map[corev1.PodPhase]string{
		corev1.PodRunning:   "pod job on node a uses claim shop/job-scratch",
		corev1.PodSucceeded: "<nil>",
	} {
		client, _ := newClient(t, "")
		addScratch(t, client, phase)
		if err := CheckUnused(t.Context(), client.API, "shop", "job-scratch"); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %q", phase, err, want)
		}
	}
}

func TestEphemeralClaimIsNotReplicated(t *testing.T) {
	client, api := newClient(t, "")
	addScratch(t, client, corev1.PodRunning)
	api.ClearActions()
	if err := client.Replicate(t.Context(), "job-scratch", "1Gi", true); !strings.Contains(fmt.Sprint(err), "is ephemeral") {
		t.Errorf("got %v", err)
	}
	for _, a := range api.Actions() {
		if a.GetVerb() != "get" {
			t.Errorf("it has sent %v", a)
		}
	}
}
