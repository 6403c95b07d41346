package scheduler

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
)

// TestNodesWithTheImage: a node that has the pod's image is preferred, unless it is much busier.
func TestNodesWithTheImage(t *testing.T) {
	for _, test := range []struct {
		name  string
		has   string
		size  int64
		image string
		busy  string // how many cores are taken where the image is
		want  string
	}{
		{"by its full name", "ghcr.io/shop/web:2", 900 << 20, "ghcr.io/shop/web:2", "200m", "has"},
		{"by a short name", "docker.io/library/postgres:latest", 900 << 20, "postgres", "200m", "has"},
		{"another registry", "ghcr.io/shop/web:2", 900 << 20, "web:2", "200m", "free"},
		{"another tag", "ghcr.io/shop/web:1", 900 << 20, "ghcr.io/shop/web:2", "200m", "free"},
		{"a small one", "ghcr.io/shop/web:2", 90 << 20, "ghcr.io/shop/web:2", "200m", "free"},
		{"much busier", "ghcr.io/shop/web:2", 90 << 30, "ghcr.io/shop/web:2", "1800m", "free"},
	} {
		t.Run(test.name, func(t *testing.T) {
			has := testNode("has", func(n *corev1.Node) {
				n.Status.Images = []corev1.ContainerImage{{Names: []string{test.has}, SizeBytes: test.size}}
			})
			pod := testPod(func(p *corev1.Pod) { p.Spec.Containers[0].Image = test.image })
			c := Cluster{Nodes: []*corev1.Node{has, testNode("free")}, Pods: []*corev1.Pod{testPod(on("has"), asking(test.busy, "64Mi"))}}
			if got := place(t, c, pod); got != test.want {
				t.Errorf("placed on the node that is called %s, want %s", got, test.want)
			}
		})
	}
}
