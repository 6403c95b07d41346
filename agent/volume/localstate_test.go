package volume

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/volume/handover"
)

// localFixture is one local volume, its pod, and the cluster's record.
type localFixture struct {
	*Manager
	t        *testing.T
	volume   *corev1.PersistentVolume
	pod      *corev1.Pod
	dir      string
	apiError error
}

func newLocalFixture(t *testing.T, state handover.VolumeState) *localFixture {
	o := &objects{}
	f := &localFixture{Manager: newManager(t, o), t: t, pod: podWith(claimVolume("data"))}
	f.cfg.States = f
	f.volume = o.bound("data", "pvc-1", corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{Path: "pvc-1"}})
	f.volume.Annotations = map[string]string{handover.AnnotationVolumeState: string(state)}
	f.dir = filepath.Join(f.cfg.LocalDir, "pvc-1")
	return f
}

func (f *localFixture) SetVolumeState(
	_ context.Context, v *corev1.PersistentVolume, state handover.VolumeState, problem string,
) error {
	if f.apiError == nil {
		f.volume.Annotations[handover.AnnotationVolumeState] = string(state)
		f.volume.Annotations[handover.AnnotationVolumeProblem] = problem
		f.volume.Annotations[handover.AnnotationVolumeDirectory] = v.Annotations[handover.AnnotationVolumeDirectory]
	}
	return f.apiError
}

func (f *localFixture) mounted() string { return f.path(f.pod, &f.pod.Spec.Volumes[0]) }

func (f *localFixture) start(want error) {
	f.t.Helper()
	if err := f.Setup(f.t.Context(), f.pod, Info{}); !errors.Is(err, want) {
		f.t.Fatalf("Setup = %v, want %v", err, want)
	}
	if got := isMount(f.mounted()); got != (want == nil) {
		f.t.Fatalf("mounted = %v after the error %v", got, want)
	}
}

func (f *localFixture) stop() { allSucceed(f.t, f.Remove(f.t.Context(), string(f.pod.UID))) }

func (f *localFixture) write(text string) {
	allSucceed(f.t, os.WriteFile(filepath.Join(f.mounted(), "file"), []byte(text), 0o600))
}

func (f *localFixture) accept() {
	f.volume.Annotations[handover.AnnotationVolumeState] = string(handover.VolumeAccepted)
}

func (f *localFixture) wantState(want handover.VolumeState) {
	f.t.Helper()
	allSucceed(f.t, f.local.Sync(f.t.Context(), f.volume))
	if got := handover.VolumeStateOf(f.volume.Annotations); got != want {
		f.t.Fatalf("the state is %q, want %q", got, want)
	}
}

func (f *localFixture) wantData(want string) {
	f.t.Helper()
	f.start(nil)
	if got := read(f.t, f.mounted(), "file"); got != want {
		f.t.Fatalf("the pod reads %q, want %q", got, want)
	}
}

func TestVolumeIsCreatedOnce(t *testing.T) {
	f := newLocalFixture(t, handover.VolumeNew)
	f.apiError = errors.New("no quorum")
	f.start(f.apiError)
	f.apiError = nil
	f.start(nil)
	f.write("rows")
	f.stop()

	allSucceed(t, os.Rename(f.dir, f.dir+"-away"))
	f.start(errNoData)
	f.wantState(handover.VolumeMissing)
	allSucceed(t, os.Rename(f.dir+"-away", f.dir))
	f.wantData("rows")
	f.wantState(handover.VolumeCreated)
}

func TestConsentHoldsForOneEmptyVolume(t *testing.T) {
	f := newLocalFixture(t, handover.VolumeAccepted)
	f.wantState(handover.VolumeCreated)
	allSucceed(t, os.Remove(f.dir))
	f.start(errNoData)
}

func TestMissingVolumeOfAnEarlierRelease(t *testing.T) {
	waiting := corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{}}
	ended := corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{}}
	status := func(s corev1.ContainerStatus) func(*localFixture) {
		return func(f *localFixture) { f.pod.Status.ContainerStatuses = []corev1.ContainerStatus{s} }
	}
	for name, c := range map[string]struct {
		prepare func(*localFixture)
		want    error
	}{
		"its first pod waits":    {status(corev1.ContainerStatus{State: waiting}), nil},
		"its first pod has run":  {status(corev1.ContainerStatus{State: ended}), errNoData},
		"its first pod restarts": {status(corev1.ContainerStatus{State: waiting, LastTerminationState: ended}), errNoData},
		"a later pod":            {func(f *localFixture) { f.pod.CreationTimestamp = metav1.NewTime(time.Now()) }, errNoData},
		"it was moved":           {func(f *localFixture) { f.volume.Annotations[handover.MovedFrom] = "a" }, errNoData},
	} {
		t.Run(name, func(t *testing.T) {
			f := newLocalFixture(t, "")
			c.prepare(f)
			allSucceed(t, f.local.Sync(t.Context(), f.volume))
			f.start(c.want)
		})
	}
}

func TestPodOnADeletedDirectory(t *testing.T) {
	f := newLocalFixture(t, handover.VolumeNew)
	f.start(nil)
	allSucceed(t, f.CheckRunning(f.pod), os.Remove(f.dir))
	if err := f.CheckRunning(f.pod); err == nil || !strings.Contains(err.Error(), "pvc-1 was deleted") {
		t.Errorf("CheckRunning = %v", err)
	}
	f.start(errNoData)
}

// hideOriginal mounts a copy over the volumes while the pod runs, and lets the pod write again.
func hideOriginal(t *testing.T) *localFixture {
	f := newLocalFixture(t, handover.VolumeNew)
	f.start(nil)
	f.write("early")
	disk := f.cfg.LocalDir + "-disk"
	allSucceed(t, os.CopyFS(disk, os.DirFS(f.cfg.LocalDir)), mountOver(disk, f.cfg.LocalDir))
	t.Cleanup(func() { allSucceed(t, unmountBelow(f.cfg.LocalDir)) })
	f.write("late")
	return f
}

func TestHiddenOriginal(t *testing.T) {
	t.Run("the advice keeps the writes", func(t *testing.T) {
		f := hideOriginal(t)
		f.stop() // before any periodic check
		f.start(errDiverged)
		advice := strings.Split(f.volume.Annotations[handover.AnnotationVolumeProblem], "`")[1]
		allSucceed(t, exec.Command("sh", "-c", advice).Run())
		f.start(errUnfinished)
		f.accept()
		f.wantData("late")
	})
	t.Run("the original returns", func(t *testing.T) {
		f := hideOriginal(t)
		f.wantState(handover.VolumeDiverged)
		allSucceed(t, f.CheckRunning(f.pod), unix.Unmount(f.cfg.LocalDir, 0))
		f.wantState(handover.VolumeCreated)
	})
	t.Run("no consent while the pod runs", func(t *testing.T) {
		f := hideOriginal(t)
		f.accept()
		f.wantState(handover.VolumeDiverged)
	})
	t.Run("no backup of the copy", func(t *testing.T) {
		f := hideOriginal(t)
		if _, err := f.local.Find(f.volume); !errors.Is(err, errDiverged) {
			t.Errorf("Find = %v, want %v", err, errDiverged)
		}
	})
	t.Run("a pod of an earlier release, and a reboot", func(t *testing.T) {
		f := hideOriginal(t)
		allSucceed(t, os.Remove(useLink(f.mounted())))
		_, err := New(f.cfg)
		allSucceed(t, err, f.Cleanup(t.Context()))
		f.start(errDiverged)
		f.accept()
		f.wantData("early")
	})
}
