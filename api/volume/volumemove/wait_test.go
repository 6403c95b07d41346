package volumemove

import (
	"reflect"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func boundVolume(annotations map[string]string) *corev1.PersistentVolume {
	return &corev1.PersistentVolume{Annotations: annotations, Spec: corev1.PersistentVolumeSpec{ClaimRef: &corev1.ObjectReference{UID: "u"}}}
}

var someChoice = &Choice{Claim: "shop/data", Copies: []Candidate{{ID: "12345", Node: "worker-2.rack.internal.example.com", Sight: OutOfSight}}}

// The annotations are those that v0.11.0 writes, and by which it waits.
func TestWaitHasTheMarksOfV0110(t *testing.T) {
	for _, c := range []struct {
		wait       Wait
		key, value string
	}{
		{Wait{Reason: WaitUncompared}, "shepherd.io/volume-uncompared", "true"},
		{Wait{Reason: WaitSetAside}, "shepherd.io/volume-held", "u"},
		{Wait{Reason: WaitRequested, Request: Request{ID: "x", Node: "a", Adopt: "v"}}, AnnotationRequest, `{"id":"wait-x","node":"a","adopt":"v"}`},
		{Wait{Reason: WaitChoice, Choice: someChoice}, "shepherd.io/volume-later-data", someChoice.String()},
	} {
		v := boundVolume(nil)
		c.wait.Begin(v).Apply(v)
		if got := WaitOf(v); v.Annotations[c.key] != c.value || !reflect.DeepEqual(got, c.wait) {
			t.Errorf("%s: the annotations %q read as %+v", c.key, v.Annotations, got)
		}
		if stored := WaitOf(boundVolume(map[string]string{c.key: c.value})); stored.Reason != c.wait.Reason {
			t.Errorf("%s: what v0.11.0 has stored reads as %+v", c.key, stored)
		}
		delete(v.Annotations, c.key)
		if ended := WaitOf(v); ended != (Wait{}) {
			t.Errorf("%s: after v0.11.0 has ended the wait: %+v", c.key, ended)
		}
	}
}

func TestReasonsEndSingly(t *testing.T) {
	v := boundVolume(nil)
	Wait{Reason: WaitUncompared | WaitChoice, Choice: someChoice}.Begin(v).Apply(v)
	WaitChoice.End().Apply(v)
	if WaitOf(v) != (Wait{Reason: WaitUncompared}) || len(v.Annotations) != 1 {
		t.Errorf("left: %q", v.Annotations)
	}
}

func TestCandidatesAreVoidBesideAnotherMessage(t *testing.T) {
	v := boundVolume(nil)
	Wait{Reason: WaitChoice, Choice: someChoice}.Begin(v).Apply(v)
	const message = "what a restore of v0.11.0 has found since"
	v.Annotations[markChoice] = message
	if got := WaitOf(v).Choice; !reflect.DeepEqual(got, &Choice{Earlier: message}) || got.String() != message {
		t.Errorf("got %+v", got)
	}
	both := Choice{Copies: someChoice.Copies, Earlier: message}
	if text := both.String(); !strings.Contains(text, "12345") || !strings.Contains(text, message) {
		t.Errorf("with later candidates: %s", text)
	}
}
