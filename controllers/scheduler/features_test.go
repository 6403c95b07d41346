package scheduler

import (
	"math/rand/v2"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire/nodefeature"
)

func TestPlaceNeedsNodeFeatures(t *testing.T) {
	node := testNode("a", func(n *corev1.Node) {
		n.Status.NodeInfo.ContainerRuntimeVersion, n.Status.DeclaredFeatures = "shepherd://1", []string{nodefeature.CSI}
	})
	state, random := New(Cluster{Nodes: []*corev1.Node{node}}), rand.New(rand.NewPCG(1, 1))
	pod := testPod(func(p *corev1.Pod) {
		p.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{CSI: &corev1.CSIVolumeSource{}}}}
	})
	if _, err := state.Place(pod, random); err != nil {
		t.Fatal(err)
	}
	pod = testPod(func(p *corev1.Pod) { p.Spec.HostUsers = new(false) })
	const want = "1 node(s) lacked the feature UserNamespaces (for hostUsers: false)"
	if _, err := state.Place(pod, random); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}
