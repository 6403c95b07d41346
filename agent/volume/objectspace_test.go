package volume

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

func TestKernelIsAskedForTmpfsFlags(t *testing.T) {
	testenv.Root(t)
	if !refusesTmpfsFlag("noswap-of-a-later-kernel") || refusesTmpfsFlag("ro") {
		t.Error("the kernel's response is misread")
	}
}

// withoutNoswap makes the kernel look like that of Debian 12.
func withoutNoswap(t *testing.T) {
	original := hasNoswap
	t.Cleanup(func() { hasNoswap = original })
	hasNoswap = func() bool { return false }
}

func fileSystemOf(t *testing.T, path string) int64 {
	t.Helper()
	var st unix.Statfs_t
	allSucceed(t, unix.Statfs(path, &st))
	return st.Type
}

func configMapNamed(name string) corev1.Volume {
	source := &corev1.ConfigMapVolumeSource{LocalObjectReference: corev1.LocalObjectReference{Name: name}}
	return corev1.Volume{Name: name, VolumeSource: corev1.VolumeSource{ConfigMap: source}}
}

func TestSecretsAndTokensAreOnARamfsWithoutNoswap(t *testing.T) {
	withoutNoswap(t)
	m := newManager(t, &objects{secrets: map[string]map[string][]byte{"db": {"password": []byte("hunter2")}}})
	token := corev1.VolumeProjection{ServiceAccountToken: &corev1.ServiceAccountTokenProjection{Path: "token"}}
	projected := &corev1.ProjectedVolumeSource{Sources: []corev1.VolumeProjection{token}}
	pod := podWith(
		corev1.Volume{Name: "db", VolumeSource: corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: "db"}}},
		corev1.Volume{Name: "api", VolumeSource: corev1.VolumeSource{Projected: projected}},
		memoryVolume("1Mi"))
	setUp(t, m, pod)
	// An emptyDir needs the size limit of a tmpfs, because containers write there.
	for name, want := range map[string]int64{"db/password": unix.RAMFS_MAGIC, "api/token": unix.RAMFS_MAGIC, "ram": unix.TMPFS_MAGIC} {
		if got := fileSystemOf(t, filepath.Join(m.memoryDir("uid-1"), name)); got != want {
			t.Errorf("%s is on the file system %#x, want %#x", name, got, want)
		}
	}
}

func TestAUserNamespaceGetsNoRamfs(t *testing.T) {
	withoutNoswap(t)
	m, pod := newManager(t, &objects{}), podWith(memoryVolume("1Mi"))
	pod.Spec.HostUsers = new(false)
	setUp(t, m, pod)
	if got := fileSystemOf(t, m.memoryDir("uid-1")); got != unix.TMPFS_MAGIC {
		t.Errorf("got the file system %#x", got)
	}
}

func TestARamfsHasTheSameLimit(t *testing.T) {
	withoutNoswap(t)
	content := func(letter string, mebibytes int) map[string]string {
		return map[string]string{"key": strings.Repeat(letter, mebibytes<<20)}
	}
	o := &objects{configMaps: map[string]map[string]string{"a": content("x", 20), "b": content("x", 20)}}
	m, pod := newManager(t, o), podWith(configMapNamed("a"), configMapNamed("b"))
	setUp(t, m, pod)
	o.configMaps["a"], o.configMaps["b"] = content("y", 20), content("y", 20) // each update frees what it replaces
	setUp(t, m, pod)

	o.configMaps["a"] = content("z", 25)
	if err := m.Setup(t.Context(), pod, Info{}); !errors.Is(err, errNoPlace) {
		t.Errorf("got %v, want %v", err, errNoPlace)
	}
	kept, err := os.ReadFile(filepath.Join(m.memoryDir("uid-1"), "a/key"))
	if err != nil || string(kept) != content("y", 20)["key"] {
		t.Errorf("the volume has lost its last content: %v", err)
	}
}

func TestEmptyFilesCountOnARamfs(t *testing.T) {
	withoutNoswap(t)
	keys := map[string]string{}
	for i := range memoryBytes/os.Getpagesize() + 1 {
		keys[strconv.Itoa(i)] = ""
	}
	m := newManager(t, &objects{configMaps: map[string]map[string]string{"many": keys}})
	if err := m.Setup(t.Context(), podWith(configMapNamed("many")), Info{}); !errors.Is(err, errNoPlace) {
		t.Errorf("got %v, want %v", err, errNoPlace)
	}
}

func TestAnInterruptedSetupLeavesNoPlainDirectory(t *testing.T) {
	m := newManager(t, &objects{})
	allSucceed(t, os.MkdirAll(m.memoryDir("uid-1"), 0o755))
	setUp(t, m, podWith(memoryVolume("1Mi")))
	if !isMount(m.memoryDir("uid-1")) {
		t.Error("the pod's volumes are in the run directory, which can be swapped out")
	}
}

func TestReplaceLinkByADirectory(t *testing.T) {
	root, err := os.OpenRoot(t.TempDir())
	allSucceed(t, err)
	defer root.Close()
	allSucceed(t, root.Symlink("nowhere", "conf"), root.Mkdir(nextEntry, 0o755), replaceLink(root, nextEntry, "conf"))
	if info, err := root.Lstat("conf"); err != nil || !info.IsDir() {
		t.Errorf("got %v, %v", info, err)
	}
}
