package volume

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/base/datadir"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

func TestMissingVolumeMayBeUnmounted(t *testing.T) {
	testenv.Root(t)
	o := &objects{}
	held, err := datadir.Hold(filepath.Join(t.TempDir(), "data"))
	allSucceed(t, err)
	defer held.Close()
	data, local := held.Name(), filepath.Join(held.Name(), "local")
	allSucceed(t, os.MkdirAll(local+"/pvc-1", 0o700), os.WriteFile(local+"/pvc-1/file", []byte("precious"), 0o600)) // of an earlier release
	m, err := New(Config{DataDir: data + "/volumes", RunDir: t.TempDir(), LocalDir: local, Held: held, Objects: o, Claims: o, Tokens: o})
	allSucceed(t, err)
	v := o.bound("data", "pvc-1", corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{Path: "pvc-1"}})

	pod := podWith(claimVolume("data"))
	t.Cleanup(func() { allSucceed(t, unmountBelow(m.cfg.RunDir)) })
	mount := &request{pod: pod, persistent: v, path: m.path(pod, &pod.Spec.Volumes[0])}

	for dir, want := range map[string]error{data: datadir.ErrDisplaced, local: errOtherLocalDir} {
		allSucceed(t, os.Rename(dir, dir+"-disk"), os.Mkdir(dir, 0o700))
		if err := m.mountLocal(t.Context(), mount); !errors.Is(err, want) {
			t.Errorf("mountLocal without %s = %v, want %v", dir, err, want)
		}
		if err := m.local.Remove(t.Context(), v); !errors.Is(err, want) {
			t.Errorf("Remove without %s = %v, want %v", dir, err, want)
		}
		allSucceed(t, os.Remove(dir), os.Rename(dir+"-disk", dir)) // it is still empty
	}

	// A new disk that has the volumes is accepted, and so is a removal by hand there.
	allSucceed(t, os.Rename(local, local+"-old"), os.CopyFS(local, os.DirFS(local+"-old")))
	allSucceed(t, m.mountLocal(t.Context(), mount))
	if got := read(t, mount.path, "file"); got != "precious" {
		t.Errorf("the volume has %q, want precious", got)
	}
	allSucceed(t, os.RemoveAll(local+"/pvc-1"), m.local.Remove(t.Context(), v))
}
