package podspec

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestImagePullPolicyByTag(t *testing.T) {
	for image, want := range map[string]corev1.PullPolicy{
		"web": corev1.PullAlways, "web:latest": corev1.PullAlways, "host:5000/web": corev1.PullAlways,
		"host:5000/team/web:latest": corev1.PullAlways, "web:1": corev1.PullIfNotPresent, "host:5000/web:1": corev1.PullIfNotPresent,
		"web@sha256:0123": corev1.PullIfNotPresent, "web:latest@sha256:0123": corev1.PullAlways,
	} {
		c := corev1.Container{Image: image}
		defaultContainer(&c)
		if c.ImagePullPolicy != want {
			t.Errorf("%s: %s, want %s", image, c.ImagePullPolicy, want)
		}
	}
}
