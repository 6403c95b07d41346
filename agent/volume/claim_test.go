package volume

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"
)

// bound puts a claim and its volume into what the manager reads.
func (o *objects) bound(claim, volume string, source corev1.PersistentVolumeSource) *corev1.PersistentVolume {
	if o.claims == nil {
		o.claims, o.volumes = map[string]*corev1.PersistentVolumeClaim{}, map[string]*corev1.PersistentVolume{}
	}
	c := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: claim, UID: "uid-of-claim"}}
	c.Spec.VolumeName, c.Status.Phase = volume, corev1.ClaimBound
	v := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: volume}}
	v.Spec.PersistentVolumeSource, v.Spec.ClaimRef = source, &corev1.ObjectReference{Name: claim, UID: c.UID}
	v.Spec.Capacity = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Mi")}
	o.claims[claim], o.volumes[volume] = c, v
	return v
}

func claimVolume(name string) corev1.Volume {
	return corev1.Volume{Name: "v", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name}}}
}

// What a pod writes into its claim is there for the next pod, until the volume is deleted.
func TestClaimOutlivesItsPods(t *testing.T) {
	o := &objects{}
	m := newManager(t, o)
	v := o.bound("data", "pvc-1", corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{Path: "pvc-1"}})
	write := func(uid string) string {
		pod := podWith(claimVolume("data"))
		pod.UID, pod.Spec.SecurityContext = "uid-"+pod.UID, &corev1.PodSecurityContext{FSGroup: ptr.To[int64](4711)}
		for range 2 { // the second time it is there already
			if err := m.Setup(t.Context(), pod, Info{}); err != nil {
				t.Fatal(err)
			}
		}
		mount, err := mountOf(t, m, pod, corev1.VolumeMount{Name: "v", MountPath: "/data", SubPath: "sub"})
		if err != nil {
			t.Fatal(err)
		}
		old, err := os.ReadFile(filepath.Join(mount.Source, "file"))
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(mount.Source, "file"), []byte(uid), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := m.Remove(t.Context(), string(pod.UID)); err != nil {
			t.Fatal(err)
		}
		return string(old)
	}
	if got := write("first"); got != "" {
		t.Errorf("a new volume holds %q", got)
	}
	if got := write("second"); got != "first" {
		t.Errorf("the next pod reads %q", got)
	}
	path, err := m.local.Path(v)
	if err != nil {
		t.Fatal(err)
	}
	var st unix.Stat_t
	if err := unix.Stat(path, &st); err != nil || st.Gid != 4711 {
		t.Errorf("the volume belongs to group %d, %v", st.Gid, err)
	}
	if err := m.local.Remove(t.Context(), v); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Lstat(path); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("after its deletion: %v", err)
	}
}

// The servers know nothing of a pod that was force deleted, but a copy would lack its last writes.
func TestVolumeInUseIsNotCopied(t *testing.T) {
	o := &objects{}
	m := newManager(t, o)
	var volumes []*corev1.PersistentVolume
	var pods []*corev1.Pod
	for _, name := range []string{"pvc-1", "pvc-2"} {
		volumes = append(volumes, o.bound(name, name, corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{Path: name}}))
		pod := podWith(claimVolume(name))
		pod.UID += types.UID(name)
		if err := m.Setup(t.Context(), pod, Info{}); err != nil {
			t.Fatal(err)
		}
		pods = append(pods, pod)
	}
	impatient, cancel := context.WithCancel(t.Context())
	cancel()
	for i, v := range volumes {
		if _, err := m.local.FindUnused(impatient, v); err == nil || !strings.Contains(err.Error(), "still uses volume "+v.Name) {
			t.Errorf("while its pod has it: %v", err)
		}
		removed := make(chan error, 1)
		go func() { removed <- m.Remove(t.Context(), string(pods[i].UID)) }()
		path, err := m.local.FindUnused(t.Context(), v)
		if err := errors.Join(err, <-removed); err != nil || path != filepath.Join(m.cfg.LocalDir, v.Name) {
			t.Errorf("after its pod: %q, %v", path, err)
		}
	}
}

// A volume that an administrator has made is shown, and left alone.
func TestVolumesOfAdministrators(t *testing.T) {
	o := &objects{}
	m := newManager(t, o)
	for name, source := range map[string]func(dir string) corev1.PersistentVolumeSource{
		"local": func(dir string) corev1.PersistentVolumeSource {
			return corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{Path: dir}}
		},
		"hostPath": func(dir string) corev1.PersistentVolumeSource {
			return corev1.PersistentVolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: dir}}
		},
	} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "file"), []byte(name), 0o600); err != nil {
			t.Fatal(err)
		}
		v := o.bound("data", name, source(dir))
		pod := podWith(claimVolume("data"))
		if err := m.Setup(t.Context(), pod, Info{}); err != nil {
			t.Fatal(err)
		}
		mount, err := mountOf(t, m, pod, corev1.VolumeMount{Name: "v", MountPath: "/data"})
		if err != nil {
			t.Fatal(err)
		}
		if got := read(t, mount.Source, "file"); got != name {
			t.Errorf("%s: the pod reads %q", name, got)
		}
		if err := m.Remove(t.Context(), string(pod.UID)); err != nil {
			t.Fatal(err)
		}
		if err := m.local.Remove(t.Context(), v); !errors.Is(err, ErrInvalid) {
			t.Errorf("%s: its data is removed: %v", name, err)
		}
		read(t, dir, "file")
	}
}

func TestClaimsThatCannotBeUsed(t *testing.T) {
	o := &objects{}
	m := newManager(t, o)
	local := func(path string) corev1.PersistentVolumeSource {
		return corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{Path: path}}
	}
	o.bound("unbound", "a", local("a"))
	o.claims["unbound"].Status.Phase = corev1.ClaimPending
	o.bound("stolen", "b", local("b")).Spec.ClaimRef.UID = "another"
	o.bound("hostile", "c", local("../../etc"))
	o.bound("hidden", ".d", local(".d"))
	for name, want := range map[string]error{"missing": ErrMissing, "unbound": ErrUnbound, "stolen": ErrInvalid, "hostile": ErrInvalid, "hidden": ErrInvalid} {
		if err := m.Setup(t.Context(), podWith(claimVolume(name)), Info{}); !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", name, err, want)
		}
	}
}

// A dead server is found out at once, and says so.
func TestDeadNFSServer(t *testing.T) {
	m := newManager(t, &objects{})
	pod := podWith(corev1.Volume{Name: "v", VolumeSource: corev1.VolumeSource{NFS: &corev1.NFSVolumeSource{Server: "127.0.0.1", Path: "/x"}}})
	if err := m.Setup(t.Context(), pod, Info{}); err == nil || !strings.Contains(err.Error(), "NFS server 127.0.0.1") {
		t.Errorf("%v", err)
	}
}

func TestNFSOptions(t *testing.T) {
	flags, data := nfsOptions(true, []string{"noatime,soft", "vers=4.1", "defaults"})
	if flags != unix.MS_RDONLY|unix.MS_NOATIME || strings.Join(data, ",") != "soft,vers=4.1" {
		t.Errorf("flags %#x, options %v", flags, data)
	}
}

// A mount that the kernel was still waiting for may appear at any moment. What is in it is
// somebody's data.
func TestTargetsAreNeverEmptied(t *testing.T) {
	target := filepath.Join(t.TempDir(), "v")
	for _, dir := range []bool{true, true, false, true} {
		if err := remakeTarget(target, dir); err != nil {
			t.Fatal(err)
		}
	}
	file := filepath.Join(target, "data")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := remakeTarget(target, true); !errors.Is(err, syscall.ENOTEMPTY) {
		t.Errorf("a target with data in it: %v, want ENOTEMPTY", err)
	}
	if _, err := os.Stat(file); err != nil {
		t.Errorf("the data: %v", err)
	}
}

// Users of the machine are no users of the cluster: they neither read the Secrets of pods nor
// run what containers have put into volumes.
func TestVolumesAreClosedToUsersOfTheMachine(t *testing.T) {
	m := newManager(t, &objects{})
	if err := os.MkdirAll(m.cfg.RunDir, 0o755); err != nil { // as earlier versions had it
		t.Fatal(err)
	}
	pod := podWith(corev1.Volume{Name: "v", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}})
	if err := m.Setup(t.Context(), pod, Info{}); err != nil {
		t.Fatal(err)
	}
	for _, dir := range []string{m.cfg.RunDir, m.cfg.DataDir} {
		if st, err := os.Stat(dir); err != nil || st.Mode().Perm() != 0o700 {
			t.Errorf("%s: %v, %v", dir, st.Mode(), err)
		}
	}
}
