package volume

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/api/datadir"
	"github.com/shepherd-project/shepherd/api/handover"
)

// Invariant: no pod mounts a local volume while the cluster's record permits an empty directory. The
// directory becomes durable first, then the record changes, and then the pod starts. A crash in between
// leaves an empty directory that nobody has used.

var errNoData = errors.New("the data is not on this node")

// recordAttempts covers the conflicts between the pods of a volume and the periodic check.
const recordAttempts = 4

// States keeps the cluster's record of local volumes.
type States interface {
	// SetVolumeState fails with a conflict if the volume has changed since it was read.
	SetVolumeState(ctx context.Context, v *corev1.PersistentVolume, state handover.VolumeState, problem string) error
}

// localState is what the disk says about a volume. A state that blocks pods has a problem.
type localState struct {
	state   handover.VolumeState
	problem error
}

func (s localState) text() string {
	if s.problem == nil {
		return ""
	}
	return s.problem.Error()
}

func (s localState) isRecordedIn(volume *corev1.PersistentVolume) bool {
	return s.state == handover.VolumeStateOf(volume.Annotations) &&
		s.text() == volume.Annotations[handover.AnnotationVolumeProblem]
}

// openLocal returns the directory of a volume for a pod, and holds the directory to its size.
func (m *Manager) openLocal(ctx context.Context, r *request) (string, error) {
	volume := r.persistent
	path, err := m.LocalPath(volume)
	if err != nil {
		return "", err
	}
	found, err := m.settleLocal(ctx, volume, r.pod)
	if err != nil {
		return "", err
	}
	if found.problem != nil {
		return "", fmt.Errorf("%w. `sheepctl doctor` says how to go on", found.problem)
	}
	m.local.Lock() // numbers of projects are unique
	defer m.local.Unlock()
	size := volume.Spec.Capacity.Storage()
	err = limitSize(m.cfg.LocalDir, volume.Name, size.Value())
	if err != nil && r.info.Notice != nil && isEmptyDir(path) {
		r.info.Notice("VolumeSizeNotEnforced", fmt.Sprintf(
			"volume %s can grow beyond its %s: %s has no project quotas (%v)", volume.Name, size, m.cfg.LocalDir, err))
	}
	return path, nil
}

// SyncLocal creates the directory of a new local volume, and reports its state to the cluster. The volume
// may come from a cache. SyncLocal makes no request while the record is right.
func (m *Manager) SyncLocal(ctx context.Context, cached *corev1.PersistentVolume) error {
	found, err := m.inspectLocal(cached)
	if err != nil || found.isRecordedIn(cached) {
		return err
	}
	if handover.VolumeStateOf(cached.Annotations) == "" && found.state == handover.VolumeMissing {
		return nil // its next pod decides; see isFirstUse
	}
	volume, err := m.cfg.Claims.Volume(ctx, cached.Name)
	if err != nil || volume.ResourceVersion != cached.ResourceVersion {
		return err // the watch brings the newer version
	}
	_, err = m.settleLocal(ctx, volume, nil)
	return err
}

// settleLocal does what the record of a volume asks for, and records the result. pod may be nil.
func (m *Manager) settleLocal(
	ctx context.Context, volume *corev1.PersistentVolume, pod *corev1.Pod,
) (localState, error) {
	for attempt := 1; ; attempt++ {
		recorded := handover.VolumeStateOf(volume.Annotations)
		if recorded.PermitsEmpty() || (recorded == "" && isFirstUse(volume, pod)) {
			err := m.createLocal(volume, recorded == handover.VolumeAccepted)
			// An operator's consent must not wait for a later occasion: the report below withdraws it.
			refused := recorded == handover.VolumeAccepted && errors.Is(err, errOtherLocalDir)
			if err != nil && !refused {
				return localState{}, err
			}
		}
		found, err := m.inspectLocal(volume)
		if err != nil || m.cfg.States == nil || found.isRecordedIn(volume) {
			return found, err
		}
		if pod != nil && found.problem == nil && !recorded.PermitsEmpty() {
			return found, nil // the pod need not wait for SyncLocal's report
		}
		err = m.cfg.States.SetVolumeState(ctx, volume, found.state, found.text())
		if err == nil {
			return found, nil
		}
		if !apierrors.IsConflict(err) || attempt == recordAttempts {
			return found, errors.Join(found.problem, fmt.Errorf("record the state of volume %s: %w", volume.Name, err))
		}
		volume, err = m.cfg.Claims.Volume(ctx, volume.Name)
		if err != nil {
			return found, err
		}
	}
}

// isFirstUse is for a volume of v0.5.0, which has no record. It is new only if the pod for which it was
// provisioned has yet to start.
func isFirstUse(volume *corev1.PersistentVolume, pod *corev1.Pod) bool {
	if pod == nil || pod.CreationTimestamp.After(volume.CreationTimestamp.Time) {
		return false
	}
	statuses := slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses)
	return !slices.ContainsFunc(statuses, func(s corev1.ContainerStatus) bool {
		return s.State.Waiting == nil || s.LastTerminationState.Terminated != nil || s.RestartCount > 0
	})
}

// createLocal makes an empty directory, unless the volume has one.
func (m *Manager) createLocal(volume *corev1.PersistentVolume, accepted bool) error {
	path, err := m.LocalPath(volume)
	if err != nil {
		return err
	}
	m.local.Lock()
	defer m.local.Unlock()
	if err := m.checkLocalDirLocked(); err != nil {
		return err
	}
	if accepted {
		if err := m.forgetOriginal(volume.Name); err != nil {
			return err
		}
	}
	_, err = os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) {
		err = makeWritableDir(path)
	}
	if err != nil {
		return err
	}
	return errors.Join(syncPath(m.cfg.LocalDir, unix.Fsync), syncPath(filepath.Dir(m.cfg.LocalDir), unix.Fsync))
}

// makeWritableDir ends in a rename, so that a crash leaves no volume with the wrong mode.
func makeWritableDir(path string) error {
	partial := filepath.Join(filepath.Dir(path), ".new")
	if err := os.MkdirAll(partial, 0o700); err != nil {
		return err
	}
	if err := os.Chmod(partial, 0o777); err != nil {
		return err
	}
	return os.Rename(partial, path)
}

// inspectLocal fails if the state is unknown.
func (m *Manager) inspectLocal(volume *corev1.PersistentVolume) (localState, error) {
	path, err := m.LocalPath(volume)
	if err != nil {
		return localState{}, err
	}
	m.local.Lock()
	defer m.local.Unlock()
	err = m.checkLocalDirLocked()
	if errors.Is(err, errOtherLocalDir) {
		return localState{handover.VolumeMissing, err}, nil
	}
	if err != nil {
		return localState{}, err
	}
	_, err = os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		problem := fmt.Errorf("%w: %s is missing", errNoData, datadir.Display(path))
		return localState{handover.VolumeMissing, problem}, nil
	}
	if err == nil {
		err = m.checkOriginalLocked(volume.Name)
	}
	if errors.Is(err, errDiverged) {
		return localState{handover.VolumeDiverged, err}, nil
	}
	return localState{state: handover.VolumeCreated}, err
}

func isEmptyDir(path string) bool {
	dir, err := os.Open(path)
	if err != nil {
		return false
	}
	defer dir.Close() // read-only
	_, err = dir.Readdirnames(1)
	return err == io.EOF
}
