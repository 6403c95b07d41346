package resource

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/handover"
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
