package volume

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/host/mounts"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/agent/volume/staging"
	"github.com/shepherd-project/shepherd/agent/volume/volumedir"
	"github.com/shepherd-project/shepherd/api/volume/handover"
)

const unusedInterval = 200 * time.Millisecond

func (s *LocalStore) fillDir(volume *corev1.PersistentVolume) string {
	return staging.Fill(s.cfg.LocalDir, volume.Name)
}

// FindUnused is Find for a volume that is to be copied. It waits until no pod has it mounted, because
// one that was force deleted still writes for a while.
func (s *LocalStore) FindUnused(ctx context.Context, volume *corev1.PersistentVolume) (string, error) {
	path, err := s.Find(volume)
	if err != nil {
		return "", err
	}
	for {
		if uses, err := mounts.Showing(path, s.cfg.RunDir); err != nil || len(uses) == 0 {
			return path, err
		}
		if !loop.Sleep(ctx, unusedInterval) {
			return "", fmt.Errorf("a deleted pod still uses volume %s: try again when it has ended", volume.Name)
		}
	}
}

var errMountPoint = errors.New("is a mount point, which a restore cannot fill: " +
	"unmount it, and move the volume to that disk after the restore")

// Fill gives a new local volume its data, unless it has files already. fill gets an empty
// directory, and returns the one below it that becomes the volume. The volume's directory appears
// whole and durable, or not at all. Files that pods may not use are an error, and stay.
func (s *LocalStore) Fill(ctx context.Context, volume *corev1.PersistentVolume, fill func(dir string) (string, error)) (err error) {
	path, err := s.Path(volume)
	if err != nil {
		return err
	}
	verdict, err := s.find(volume)
	switch {
	case verdict == "":
		return err
	case verdict == volumedir.Absent:
	case verdict == volumedir.Bare && isMount(path):
		return fmt.Errorf("%s %w", path, errMountPoint)
	case isEmptyDir(path) && len(s.usesOf(volume.Name)) == 0: // someone has made it by hand
		if err := os.Remove(path); err != nil {
			return err
		}
	case err != nil:
		return err
	default:
		return syncPath(s.cfg.LocalDir, unix.Fsync) // an earlier call may have been killed after its rename
	}
	if len(s.usesOf(volume.Name)) > 0 {
		return fmt.Errorf("a pod still uses the directory that volume %s had: move that back, or stop the pod", volume.Name)
	}
	if err := s.forgetOriginal(volume.Name); err != nil {
		return err
	}
	dir := s.fillDir(volume)
	if err := tree.Remove(ctx, dir); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, tree.Remove(context.WithoutCancel(ctx), dir)) }()
	if err := s.makeFillDir(dir); err != nil {
		return err
	}
	filled, err := fill(dir)
	if err != nil {
		return err
	}
	info, err := os.Lstat(filled)
	if err != nil || !info.IsDir() {
		return fmt.Errorf("the backup has no directory /%s", filepath.Base(filled))
	}
	if err := errors.Join(syncPath(dir, unix.Syncfs), ctx.Err()); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.checkLocalDirLocked(false); err != nil {
		return err
	}
	if err := s.stampFilled(volume, filled); err != nil {
		return err
	}
	if err := removeIfPresent(s.labels().Path(volume.Name)); err != nil { // it describes an earlier directory
		return err
	}
	if err := os.Rename(filled, path); err != nil { // it refuses to replace a directory
		return err
	}
	return errors.Join(syncPath(s.cfg.LocalDir, unix.Fsync), s.checkLocalDirLocked(false))
}

// stampFilled makes a restored directory the successor of the one in the volume's record, and ends a refusal.
func (s *LocalStore) stampFilled(volume *corev1.PersistentVolume, filled string) error {
	record, err := volumedir.Parse(volume.Annotations[handover.AnnotationVolumeDirectory])
	if err != nil {
		return fmt.Errorf("the annotation %s of volume %s is unreadable: %w", handover.AnnotationVolumeDirectory, volume.Name, err)
	}
	_, refusal, err := s.notesOf(volume.Name).Read()
	if err != nil {
		return err
	}
	if record == nil && refusal == nil {
		return nil // the next check adopts the directory
	}
	dir, err := volumedir.Open(filled, s.cfg.LocalDir, volume.Name)
	if err != nil {
		return err
	}
	_, err = dir.Begin(record, time.Now())
	return errors.Join(err, dir.Close())
}

func (s *LocalStore) makeFillDir(dir string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	// A file counts against the quota of the project in which it was created. The first mount sets
	// the limit, and says so if there are no quotas.
	if p, err := openProject(s.cfg.LocalDir, filepath.Base(dir)); err == nil {
		return p.dir.Close()
	}
	return nil
}

func syncPath(path string, sync func(fd int) error) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	defer dir.Close() // read-only
	if err := sync(int(dir.Fd())); err != nil {
		return fmt.Errorf("sync %s: %w", path, err)
	}
	return nil
}
