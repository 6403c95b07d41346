package volume

import (
	"errors"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func affinityTo(node string) *corev1.VolumeNodeAffinity {
	rule := corev1.NodeSelectorRequirement{Key: corev1.LabelHostname, Operator: "In", Values: []string{node}}
	term := corev1.NodeSelectorTerm{MatchExpressions: []corev1.NodeSelectorRequirement{rule}}
	return &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{term}}}
}

func TestVolumeOfAnotherNodeIsRefused(t *testing.T) {
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{corev1.LabelHostname: "w2"}}}
	for name, source := range map[string]corev1.PersistentVolumeSource{
		"local":       {Local: &corev1.LocalVolumeSource{Path: t.TempDir()}},
		"hostPath":    {HostPath: &corev1.HostPathVolumeSource{Path: t.TempDir()}},
		"provisioned": {Local: &corev1.LocalVolumeSource{Path: "disk"}},
	} {
		t.Run(name, func(t *testing.T) {
			o := &objects{}
			m := newManager(t, o)
			v := o.bound("data", "disk", source)
			pod := podWith(claimVolume("data"))
			pod.Spec.NodeName = "w2"
			info := Info{Node: func() *corev1.Node { return node }}

			v.Spec.NodeAffinity = affinityTo("w1")
			if err := m.Setup(t.Context(), pod, info); !errors.Is(err, ErrInvalid) {
				t.Fatalf("a volume of another node: %v, want ErrInvalid", err)
			}
			if err := m.Setup(t.Context(), pod, Info{Node: func() *corev1.Node { return nil }}); err == nil {
				t.Fatal("it was mounted while the Node was unknown")
			}
			v.Spec.NodeAffinity = affinityTo("w2")
			if err := m.Setup(t.Context(), pod, info); err != nil {
				t.Fatalf("a volume of this node: %v", err)
			}
			o.volumes["disk"].Spec.NodeAffinity = affinityTo("w1")
			info.Running = true
			if err := m.Setup(t.Context(), pod, info); err != nil {
				t.Errorf("a pod that runs on the wrong node already: %v", err)
			}
			if err := m.Remove(t.Context(), string(pod.UID)); err != nil {
				t.Error(err)
			}
		})
	}
}
