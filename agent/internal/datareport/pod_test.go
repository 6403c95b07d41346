package datareport

import (
	"context"
	"maps"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire/poddata"
)

// fixture is a replica with an init container and the emptyDir "data", on a real directory.
type fixture struct {
	*Pod
	t     *testing.T
	dir   string
	pod   *corev1.Pod
	woken chan struct{}
}

func (f *fixture) Path(_ *corev1.Pod, v *corev1.Volume) string {
	if v.HostPath != nil {
		return v.HostPath.Path
	}
	return filepath.Join(f.dir, v.Name)
}

func (f *fixture) NotePath(_ *corev1.Pod, v *corev1.Volume) string {
	return filepath.Join(f.dir, "."+v.Name)
}

func newFixture(t *testing.T) *fixture {
	mounts := []corev1.VolumeMount{{Name: "data", MountPath: "/data"}}
	f := &fixture{t: t, dir: t.TempDir(), woken: make(chan struct{}, 1), pod: &corev1.Pod{
		OwnerReferences: []metav1.OwnerReference{{Kind: "ReplicaSet", Controller: new(true)}},
		Spec: corev1.PodSpec{
			InitContainers: []corev1.Container{{Name: "init", VolumeMounts: mounts}},
			Containers:     []corev1.Container{{Name: "app", VolumeMounts: mounts}},
			Volumes:        []corev1.Volume{{Name: "data", EmptyDir: &corev1.EmptyDirVolumeSource{}}},
		},
	}}
	f.must(os.Mkdir(f.in(""), 0o700))
	f.restartAgent()
	return f
}

func (f *fixture) restartAgent() {
	notifier, err := NewNotifier()
	f.must(err)
	ctx, cancel := context.WithCancel(f.t.Context())
	ended := make(chan error)
	go func() { ended <- notifier.Run(ctx) }()
	f.t.Cleanup(func() {
		cancel()
		f.must(<-ended)
	})
	woken := make(chan struct{}, 1)
	f.woken = woken
	f.Pod = New(&Config{Paths: f, Notifier: notifier, Logger: hclog.NewNullLogger()}, func() {
		select {
		case woken <- struct{}{}:
		default:
		}
	})
}

func (f *fixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) in(name string) string { return filepath.Join(f.dir, "data", name) }

func (f *fixture) write(name, text string) {
	f.t.Helper()
	f.must(os.MkdirAll(filepath.Dir(f.in(name)), 0o700))
	f.must(os.WriteFile(f.in(name), []byte(text), 0o600))
}

// start runs the init container, which writes the files, and then the application.
func (f *fixture) start(files ...string) {
	f.BeforeStart(f.t.Context(), f.pod, &f.pod.Spec.InitContainers[0])
	for _, name := range files {
		f.write(name, "seed")
	}
	f.Check(f.t.Context(), f.pod)
	f.BeforeStart(f.t.Context(), f.pod, &f.pod.Spec.Containers[0])
}

func (f *fixture) want(hasData bool) {
	f.t.Helper()
	f.scanAll(f.t.Context(), f.pod)
	if got, known := f.HasData()["data"]; !known || got != hasData {
		f.t.Fatalf("the report is %v, want %v", f.HasData(), hasData)
	}
}

// awaitData calls Check only when it is asked to, so it never returns if a change goes unnoticed.
func (f *fixture) awaitData() {
	for !f.HasData()["data"] {
		<-f.woken
		for wait := f.Check(f.t.Context(), f.pod); wait > 0; wait = f.Check(f.t.Context(), f.pod) {
			<-time.After(wait)
		}
	}
}

func TestFirstFileIsReportedWithoutAPeriodicScan(t *testing.T) {
	for name, test := range map[string]struct {
		initial []string
		written string
	}{
		"at the top":                         {written: "rows"},
		"in new directories":                 {written: "a/b/rows"},
		"beside an init container's file":    {initial: []string{"a/config"}, written: "a/rows"},
		"into the file of an init container": {initial: []string{"a/rows"}, written: "a/rows"},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			f.start(test.initial...)
			f.want(false)
			f.write(test.written, "a row")
			f.awaitData()
			f.must(os.Remove(f.in(test.written)))
			f.want(true)
		})
	}
}

func TestOnlyRegularFilesAreData(t *testing.T) {
	f := newFixture(t)
	f.start()
	outside := t.TempDir()
	f.must(os.WriteFile(filepath.Join(outside, "file"), nil, 0o600))
	f.must(os.Mkdir(f.in("dir"), 0o700))
	f.must(os.Symlink(outside, f.in("link")))
	f.must(unix.Mkfifo(f.in("fifo"), 0o600))
	f.must(unix.Mknod(f.in("csi.sock"), unix.S_IFSOCK|0o600, 0))
	f.want(false)
}

func TestNextAgentKnowsTheFilesOfInitContainers(t *testing.T) {
	f := newFixture(t)
	f.start("config")
	f.restartAgent()
	f.want(false)
	f.restartAgent()
	f.start("config", "more") // after a reboot
	f.want(false)
	f.must(os.Truncate(filepath.Join(f.dir, ".data"), 0))
	f.restartAgent()
	f.want(true)
}

func TestRebootHidesNoFileAmongThoseOfInitContainers(t *testing.T) {
	f := newFixture(t)
	f.start("config")
	f.restartAgent()
	f.write("rows", "just before the power cut")
	f.start("config")
	f.want(true)
}

func TestNextAgentKeepsTheMark(t *testing.T) {
	f := newFixture(t)
	f.pod.Status.Conditions = []corev1.PodCondition{{Type: poddata.ConditionType("data"), Status: corev1.ConditionTrue}}
	f.want(true)
}

func TestMissingVolumeGetsNoReport(t *testing.T) {
	f := newFixture(t)
	f.must(os.Remove(f.in("")))
	if f.Check(t.Context(), f.pod); f.HasData() != nil {
		t.Fatalf("the report is %v", f.HasData())
	}
	f.must(os.Mkdir(f.in(""), 0o700))
	if f.Check(t.Context(), f.pod); len(f.HasData()) != 1 {
		t.Errorf("after its creation, the report is %v", f.HasData())
	}
}

func TestHostPathsWithoutAType(t *testing.T) {
	f := newFixture(t)
	f.cfg.KubeletDir = f.in("kubelet")
	f.write("kubelet/plugins/file", "")
	f.write("file", "")
	f.must(unix.Mkfifo(f.in("fifo"), 0o600))
	f.must(unix.Mknod(f.in("socket"), unix.S_IFSOCK|0o600, 0))
	f.must(os.Symlink("/dev/null", f.in("device")))
	f.pod.Spec.Volumes = nil
	for _, name := range []string{"", "file", "fifo", "socket", "device", "kubelet/plugins", "missing"} {
		f.pod.Spec.Volumes = append(f.pod.Spec.Volumes, corev1.Volume{Name: name, HostPath: &corev1.HostPathVolumeSource{Path: f.in(name)}})
	}
	f.Check(t.Context(), f.pod)
	want := map[string]bool{"": true, "file": true, "fifo": false, "socket": false, "device": false, "kubelet/plugins": false}
	if got := f.HasData(); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
