package resource

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/volume/handover"
)

func TestOnlyALocalVolumeThatNamesItsPreviousNodeMoves(t *testing.T) {
	for _, c := range []struct {
		path, from string
		moves      bool
	}{{"pvc-1", "a", true}, {"pvc-1", "", false}, {"pvc-1", "c", false}, {"/mnt/disk", "a", false}} {
		old := &corev1.PersistentVolume{}
		old.Spec.Local, old.Spec.NodeAffinity = &corev1.LocalVolumeSource{Path: c.path}, OnNode("a")
		moved := old.DeepCopy()
		moved.Annotations, moved.Spec.NodeAffinity = map[string]string{handover.MovedFrom: c.from}, OnNode("b")
		errs := validatePersistentVolumeUpdate(moved, old)
		if c.moves && len(errs) != 0 || !c.moves && (len(errs) != 1 || errs[0].Field != "spec.nodeAffinity") {
			t.Errorf("%+v: %v", c, errs)
		}
	}
}

func TestVolumeStateFollowsAMove(t *testing.T) {
	for _, c := range []struct {
		fromBefore, from string
		state, want      handover.VolumeState
	}{
		{"", "a", handover.VolumeNew, handover.VolumeUnchecked},
		{"", "a", handover.VolumeCreated, handover.VolumeUnchecked},
		{"a", "a", handover.VolumeMissing, handover.VolumeMissing},
		{"", "", handover.VolumeMissing, handover.VolumeMissing},
		{"a", "", handover.VolumeMissing, handover.VolumeMissing},
		{"a", "", handover.VolumeDiverged, handover.VolumeDiverged},
	} {
		old := &corev1.PersistentVolume{}
		old.Spec.Local = &corev1.LocalVolumeSource{Path: "pv"}
		old.Annotations = map[string]string{handover.MovedFrom: c.fromBefore, handover.AnnotationVolumeState: string(c.state)}
		old.Annotations[handover.AnnotationVolumeDirectory] = "on the first node"
		updated := old.DeepCopy()
		updated.Annotations[handover.MovedFrom] = c.from
		updateVolumeState(updated, old)
		if got := handover.VolumeStateOf(updated.Annotations); got != c.want {
			t.Errorf("%+v: got %s", c, got)
		}
		if _, kept := updated.Annotations[handover.AnnotationVolumeDirectory]; kept == (c.want == handover.VolumeUnchecked) {
			t.Errorf("%+v: the record of the directory is kept: %v", c, kept)
		}
	}
}
