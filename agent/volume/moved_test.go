package volume

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/handover"
)

func TestMovedVolumeNeverStartsEmpty(t *testing.T) {
	o := &objects{}
	m := newManager(t, o)
	v := o.bound("data", "pvc-1", corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{Path: "pvc-1"}})
	v.Annotations = map[string]string{handover.MovedFrom: "a"}
	path := filepath.Join(m.cfg.LocalDir, v.Name)
	if _, err := m.makeLocal(v, Info{}); !errors.Is(err, errNoData) {
		t.Errorf("makeLocal without the data = %v, want %v", err, errNoData)
	}
	allSucceed(t, os.Mkdir(path, 0o700)) // fails if makeLocal has created it
	if got, err := m.makeLocal(v, Info{}); got != path || err != nil {
		t.Errorf("makeLocal with the data = %q, %v, want %q", got, err, path)
	}
}
