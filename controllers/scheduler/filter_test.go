package scheduler

import (
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

func TestFitErrorHasItsReasonsAsValues(t *testing.T) {
	claiming := func(p *corev1.Pod) {
		p.Spec.Volumes = []corev1.Volume{{VolumeSource: corev1.VolumeSource{Ephemeral: &corev1.EphemeralVolumeSource{}}}}
	}
	for name, c := range map[string]struct {
		node    *corev1.Node
		pod     *corev1.Pod
		cause   wire.Cause
		lacking []corev1.ResourceName
	}{
		"a volume":             {testNode("a"), testPod(claiming), wire.CauseVolume, nil},
		"a taint named volume": {testNode("a", tainted("volume", "", corev1.TaintEffectNoSchedule)), testPod(claiming), wire.CauseOther, nil},
		"resources":            {testNode("a"), testPod(asking("1000", "1Pi")), wire.CauseOther, []corev1.ResourceName{"cpu", "memory"}},
	} {
		refuse := func(*corev1.Pod, *corev1.Node) string { return "no" }
		_, err := New(Cluster{Nodes: []*corev1.Node{c.node}, Volumes: refuse}).Place(c.pod, rand.New(rand.NewPCG(1, 1)))
		unfit, ok := errors.AsType[*FitError](err)
		if !ok || unfit.Cause != c.cause || !slices.Equal(slices.Sorted(maps.Values(unfit.Lacking)), c.lacking) {
			t.Errorf("%s: got %#v", name, err)
		}
	}
}
