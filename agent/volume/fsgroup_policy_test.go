package volume

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

func groupPod(uid types.UID, policy *corev1.PodFSGroupChangePolicy, volumes ...corev1.Volume) *corev1.Pod {
	pod := podWith(volumes...)
	pod.UID = uid
	pod.Spec.SecurityContext = &corev1.PodSecurityContext{FSGroup: new(int64(77)), FSGroupChangePolicy: policy}
	return pod
}

func statOf(t *testing.T, path ...string) (st unix.Stat_t) {
	t.Helper()
	if err := unix.Stat(filepath.Join(path...), &st); err != nil {
		t.Fatal(err)
	}
	return st
}

func TestFSGroupPolicyOfLocalVolumes(t *testing.T) {
	for name, c := range map[string]struct {
		earlier, inUse, readOnly bool // earlier: v0.6.0 has given the volume to the group
		policy                   *corev1.PodFSGroupChangePolicy
		changes, told            bool
	}{
		"the default":                    {changes: true},
		"OnRootMismatch":                 {policy: new(corev1.FSGroupChangeOnRootMismatch)},
		"beside a running pod":           {inUse: true},
		"a read-only claim":              {readOnly: true},
		"an earlier volume":              {earlier: true, told: true},
		"an earlier volume, with Always": {earlier: true, policy: new(corev1.FSGroupChangeAlways), changes: true},
	} {
		t.Run(name, func(t *testing.T) {
			o, dir := &objects{}, t.TempDir()
			m := newManager(t, o)
			o.bound("claim", "pv", corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{Path: dir}})
			if c.earlier {
				allSucceed(t, os.Chown(dir, 0, 77), os.Chmod(dir, 0o777|os.ModeSetgid))
			}
			setUp(t, m, groupPod("first", nil, claimVolume("claim")))
			if !c.inUse {
				allSucceed(t, m.Remove(t.Context(), "first"))
			}
			allSucceed(t, os.Mkdir(dir+"/pgdata", 0o700), os.WriteFile(dir+"/added", nil, 0o644), os.Chown(dir+"/added", 0, 0))

			next := groupPod("next", c.policy, claimVolume("claim"))
			next.Spec.Volumes[0].PersistentVolumeClaim.ReadOnly = c.readOnly
			var notices []string
			allSucceed(t, m.Setup(t.Context(), next, Info{Notice: func(reason, _ string) { notices = append(notices, reason) }}))
			data, added := statOf(t, dir, "pgdata"), statOf(t, dir, "added")
			got, want := [3]uint32{data.Mode & 0o777, added.Mode & 0o777, added.Gid}, [3]uint32{0o700, 0o644, 0}
			if c.changes {
				want = [3]uint32{0o770, 0o664, 77}
			}
			if got != want {
				t.Errorf("the two modes and the group are %o, want %o", got, want)
			}
			if slices.Contains(notices, "FSGroupKept") != c.told {
				t.Errorf("notices %q", notices)
			}
		})
	}
}

// A chown would take the set-user-ID bit away, and give the file a new ctime.
func TestFSGroupLeavesRightFilesAlone(t *testing.T) {
	newManager(t, &objects{}) // skips without root
	dir := t.TempDir()
	allSucceed(t, os.WriteFile(dir+"/f", nil, 0o600), os.Chown(dir+"/f", 0, 77), os.Chmod(dir+"/f", 0o770|os.ModeSetuid))
	before := statOf(t, dir, "f")
	allSucceed(t, giveToGroup(t.Context(), dir, 77, true))
	if after := statOf(t, dir, "f"); after != before {
		t.Errorf("%+v has become %+v", before, after)
	}
}

func TestFSGroupOfVolumesFromObjects(t *testing.T) {
	o := &objects{configMaps: map[string]map[string]string{}}
	m := newManager(t, o)
	pod := groupPod("uid-1", nil, configMapVolume("v", corev1.KeyToPath{Key: "key", Path: "deep/key", Mode: new(int32(0o200))}))
	for _, value := range []string{"first", "updated"} {
		o.configMaps["v"] = map[string]string{"key": value}
		setUp(t, m, pod)
		for name, mode := range map[string]uint32{".": 0o2755, dataLink: 0o2755, "deep": 0o2755, "deep/key": 0o640} {
			if st := statOf(t, m.path(pod, &pod.Spec.Volumes[0]), name); st.Gid != 77 || st.Mode&0o7777 != mode {
				t.Errorf("%s: %s has the group %d and the mode %o, want 77 and %o", value, name, st.Gid, st.Mode&0o7777, mode)
			}
		}
	}
}
