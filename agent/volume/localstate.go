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
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/agent/volume/volumedir"
	"github.com/shepherd-project/shepherd/api/volume/handover"
)

// A local volume's directory is created once. An application would take an empty or outdated directory for its
// data, and only an operator can tell that such a directory is wanted.
//
// Invariant: a pod mounts a local volume only when the cluster's record names that directory and that use, and
// permits no empty directory. The directory and its stamp become durable first, then the record changes, and then
// the pod starts. A crash in between leaves a directory that nobody has used since.

// recordAttempts covers the conflicts between the pods of a volume and the periodic check.
const recordAttempts = 4

// States keeps the cluster's record of local volumes.
type States interface {
	// SetVolumeState also stores handover.AnnotationVolumeDirectory as v has it. It fails with a conflict if
	// the volume has changed since it was read.
	SetVolumeState(ctx context.Context, v *corev1.PersistentVolume, state handover.VolumeState, problem string) error
}

// localState is what the disk says about a volume. A state that blocks pods has a problem.
type localState struct {
	state   handover.VolumeState
	problem error
	verdict volumedir.Verdict
	record  string      // the directory's, if the cluster lacks it
	due     bool        // the directory needs a new record
	info    fs.FileInfo // the directory that a pod is to get
}

func (s localState) text() string {
	if s.problem == nil {
		return ""
	}
	return s.problem.Error()
}

func (s localState) isRecordedIn(volume *corev1.PersistentVolume) bool {
	return s.record == "" && !s.due && s.state == handover.VolumeStateOf(volume.Annotations) &&
		s.text() == volume.Annotations[handover.AnnotationVolumeProblem]
}

// limit fails only if ctx ends. An application is better off without its quota than without its data.
func (s *LocalStore) limit(ctx context.Context, r *request, path string) error {
	name, size := r.persistent.Name, r.persistent.Spec.Capacity.Storage()
	notice := func(reason, format string, args ...any) {
		if r.info.Notice != nil {
			r.info.Notice(reason, fmt.Sprintf(format, args...))
		}
	}
	s.mu.Lock() // numbers of projects are unique
	p, err := openProject(s.cfg.LocalDir, name)
	s.mu.Unlock()
	if err != nil {
		if isEmptyDir(path) {
			notice("VolumeSizeNotEnforced", "volume %s can grow beyond its %s: %s has no project quotas (%v)", name, size, s.cfg.LocalDir, err)
		}
		return nil
	}
	defer p.dir.Close()
	slow := time.AfterFunc(5*time.Second, func() {
		notice("VolumeQuotaPending", "the files of volume %s are getting its quota; that is done once, and the pod starts afterwards", name)
	})
	defer slow.Stop()
	isInUse := !p.isWhole && len(s.usesOf(name)) > 0
	if err := p.limit(ctx, size.Value(), isInUse); err != nil && ctx.Err() == nil {
		notice("VolumeSizeNotEnforced", "some files of volume %s do not count for its %s, and cannot be renamed; the next start tries again: %v", name, size, err)
	}
	return ctx.Err()
}

// Grow raises the quota of a local volume to its size, so that its pods need no restart. The volume may come
// from a cache, because no quota is ever lowered here.
func (s *LocalStore) Grow(volume *corev1.PersistentVolume) error {
	path, err := s.Path(volume)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	err = raiseLimit(path, volume.Spec.Capacity.Storage().Value())
	if errors.Is(err, fs.ErrNotExist) { // Sync reports that
		return nil
	}
	return err
}

// Sync creates the directory of a new local volume, and reports its state to the cluster. The volume
// may come from a cache. Sync makes no request while the record is right.
func (s *LocalStore) Sync(ctx context.Context, cached *corev1.PersistentVolume) error {
	found, err := s.inspect(cached)
	if err != nil || found.isRecordedIn(cached) {
		return err
	}
	if handover.VolumeStateOf(cached.Annotations) == "" && found.state == handover.VolumeMissing {
		return nil // its next pod decides; see isFirstUse
	}
	volume, err := s.cfg.Claims.Volume(ctx, cached.Name)
	if err != nil || volume.ResourceVersion != cached.ResourceVersion {
		return err // the watch brings the newer version
	}
	_, err = s.settle(ctx, volume, nil)
	return err
}

// Renew is Sync for an agent that stops. It also renews the record of a volume in use, so that every
// earlier snapshot of the machine is refused, even if the cluster never learns of the pods' end.
func (s *LocalStore) Renew(ctx context.Context, cached *corev1.PersistentVolume) error {
	s.mu.Lock()
	s.overdue[cached.Name] = true
	s.mu.Unlock()
	return s.Sync(ctx, cached)
}

// settle does what the record of a volume asks for, and records the result. r is nil unless a pod starts.
func (s *LocalStore) settle(ctx context.Context, volume *corev1.PersistentVolume, r *request) (localState, error) {
	var pod *corev1.Pod
	var mount string
	if r != nil {
		pod, mount = r.pod, r.path
	}
	for attempt := 1; ; attempt++ {
		recorded := handover.VolumeStateOf(volume.Annotations)
		if recorded.PermitsEmpty() || (recorded == "" && isFirstUse(volume, pod)) {
			err := s.create(volume, recorded == handover.VolumeAccepted)
			// An operator's consent must not wait for a later occasion: the report below withdraws it.
			refused := recorded == handover.VolumeAccepted && errors.Is(err, errOtherLocalDir)
			if err != nil && !refused {
				return localState{}, err
			}
		}
		found, err := s.advance(volume, mount)
		if err != nil || s.cfg.States == nil || found.isRecordedIn(volume) {
			return found, err
		}
		err = s.report(ctx, volume, found)
		if err == nil {
			return found, nil
		}
		if !apierrors.IsConflict(err) || attempt == recordAttempts {
			return found, errors.Join(found.problem, fmt.Errorf("record the state of volume %s: %w", volume.Name, err))
		}
		volume, err = s.cfg.Claims.Volume(ctx, volume.Name)
		if err != nil {
			return found, err
		}
	}
}

// report stores a volume's state together with its record.
func (s *LocalStore) report(ctx context.Context, volume *corev1.PersistentVolume, found localState) error {
	if found.record != "" {
		volume = volume.DeepCopy()
		metav1.SetMetaDataAnnotation(&volume.ObjectMeta, handover.AnnotationVolumeDirectory, found.record)
	}
	return s.cfg.States.SetVolumeState(ctx, volume, found.state, found.text())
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

// create makes an empty directory, unless the volume has one.
func (s *LocalStore) create(volume *corev1.PersistentVolume, accepted bool) error {
	path, err := s.Path(volume)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.checkLocalDirLocked(accepted); err != nil {
		return err
	}
	_, err = os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) {
		err = makeWritableDir(path)
	}
	if err != nil {
		return err
	}
	return errors.Join(syncPath(s.cfg.LocalDir, unix.Fsync), syncPath(filepath.Dir(s.cfg.LocalDir), unix.Fsync))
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

// IsEmpty reports whether a local volume provably has no files. An empty directory in its place proves nothing.
func (s *LocalStore) IsEmpty(volume *corev1.PersistentVolume) bool {
	path, err := s.Path(volume)
	if err != nil || !isEmptyDir(path) || handover.VolumeStateOf(volume.Annotations) != handover.VolumeCreated {
		return false
	}
	found, err := s.inspect(volume)
	return err == nil && found.state == handover.VolumeCreated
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
