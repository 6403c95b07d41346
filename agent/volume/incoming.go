package volume

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/host/tree"
)

// The target of a move is filled beside the volumes, where it outlasts a restart of the agent. A file there says that
// it is verified, and then one rename gives it its path. Nothing ever copies into that path.

const incomingPrefix = ".moving-"

func (s *LocalStore) incomingDir(volume string) string {
	return filepath.Join(s.cfg.LocalDir, incomingPrefix+volume)
}

func (s *LocalStore) incomingData(volume string) string {
	return filepath.Join(s.incomingDir(volume), "data")
}

func (s *LocalStore) verifiedPath(volume string) string {
	return filepath.Join(s.incomingDir(volume), "verified")
}

// Incoming returns the path to which the data of a move's target is copied. Only its parent is sure to exist.
func (s *LocalStore) Incoming(volume *corev1.PersistentVolume) (string, error) {
	if _, err := s.Path(volume); err != nil {
		return "", err
	}
	if err := s.checkLocalDir(); err != nil {
		return "", err
	}
	if err := s.makeFillDir(s.incomingDir(volume.Name)); err != nil {
		return "", err
	}
	return s.incomingData(volume.Name), nil
}

// MarkVerified records that the copies of a move are verified and durable. volume is its first target.
func (s *LocalStore) MarkVerified(volume *corev1.PersistentVolume) error {
	if err := os.WriteFile(s.verifiedPath(volume.Name), nil, 0o600); err != nil {
		return err
	}
	return syncPath(s.incomingDir(volume.Name), unix.Fsync)
}

// IsVerified reports whether MarkVerified was called.
func (s *LocalStore) IsVerified(volume *corev1.PersistentVolume) (bool, error) {
	if err := s.checkLocalDir(); err != nil {
		return false, err
	}
	_, err := os.Lstat(s.verifiedPath(volume.Name))
	if isAbsent(err) {
		return false, nil
	}
	return err == nil, err
}

// Arrive gives a verified copy its path, unless an earlier call has done so. It fails if anything else is there.
func (s *LocalStore) Arrive(volume *corev1.PersistentVolume) error {
	path, err := s.Path(volume)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.checkLocalDirLocked(false); err != nil {
		return err
	}
	if _, err := os.Lstat(s.incomingDir(volume.Name)); err != nil {
		return fmt.Errorf("the copy of volume %s is gone: %w", volume.Name, err)
	}
	err = unix.Renameat2(unix.AT_FDCWD, s.incomingData(volume.Name), unix.AT_FDCWD, path, unix.RENAME_NOREPLACE)
	if err == unix.ENOENT {
		_, err = os.Lstat(path)
	}
	if err != nil {
		return fmt.Errorf("give the copy the path %s: %w", path, err)
	}
	errSync := errors.Join(syncPath(s.cfg.LocalDir, unix.Fsync), syncPath(filepath.Dir(s.cfg.LocalDir), unix.Fsync))
	return errors.Join(errSync, s.checkLocalDirLocked(false))
}

// AbandonIncoming leaves the unfinished copies of all volumes but some to tree.Sweep. No pod has ever used one.
func (s *LocalStore) AbandonIncoming(keep []string) error {
	entries, err := os.ReadDir(s.cfg.LocalDir)
	if isAbsent(err) {
		return nil
	}
	for _, entry := range entries {
		if volume, is := strings.CutPrefix(entry.Name(), incomingPrefix); is && !slices.Contains(keep, volume) {
			err = errors.Join(err, tree.SetAside(s.incomingDir(volume), s.cfg.LocalDir))
		}
	}
	return err
}

// abandonArrival is for a deleted volume. No copy can arrive afterwards.
func (s *LocalStore) abandonArrival(volume string) error {
	return tree.SetAside(s.incomingDir(volume), s.cfg.LocalDir)
}
