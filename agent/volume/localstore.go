package volume

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/agent/volume/volumedir"
)

// LocalStore owns the directories of the local volumes in Config.LocalDir. It creates, fills, moves and removes
// them, and decides whether pods may use one. It is safe for concurrent use.
//
// A [Manager] mounts those directories for pods. The store never calls the manager: it finds the pods' mounts
// through their links in Config.RunDir.
type LocalStore struct {
	cfg *Config

	// mu makes the check of a directory and the change that relies on it one step. It also guards the maps,
	// which are by volume. A method whose name ends in Locked needs it.
	mu      sync.Mutex
	atStart map[string]volumedir.Found // see localrefusal.go
	overdue map[string]bool            // see Renew
}

// openLocalStore only logs a failure, so that pods without local volumes still start.
func openLocalStore(cfg *Config) *LocalStore {
	s := &LocalStore{cfg: cfg, atStart: findAtStart(cfg.LocalDir), overdue: map[string]bool{}}
	if err := s.checkLocalDir(); err != nil {
		cfg.Logger.Error("pods with local volumes cannot start", "error", err)
	}
	if err := s.adoptUses(); err != nil {
		cfg.Logger.Error("cannot check the local volumes of running pods", "error", err)
	}
	return s
}

// Path is where the data of a volume is that the cluster's own provisioner has made.
func (s *LocalStore) Path(volume *corev1.PersistentVolume) (string, error) {
	if volume.Spec.Local == nil || volume.Spec.Local.Path != volume.Name {
		return "", fmt.Errorf("%w: the data of volume %q is not managed by the agent", ErrInvalid, volume.Name)
	}
	return filepath.Join(s.cfg.LocalDir, volume.Name), checkName(volume.Name)
}

// Remove removes the data of such a volume, whatever it is. The caller knows that no
// claim has it any more.
func (s *LocalStore) Remove(ctx context.Context, volume *corev1.PersistentVolume) error {
	path, err := s.Path(volume)
	if err != nil {
		return err
	}
	if err := s.checkLocalDir(); err != nil {
		return err
	}
	if err := tree.SetAside(s.fillDir(volume), s.cfg.LocalDir); err != nil { // so that no fill can end later
		return err
	}
	if err := s.abandonArrival(volume.Name); err != nil {
		return err
	}
	if err := s.retireLabel(volume); err != nil {
		return err
	}
	notes := s.notesOf(volume.Name)
	stamp := volumedir.StampFile(s.cfg.LocalDir, volume.Name)
	if err := errors.Join(s.forgetOriginal(volume.Name), removeIfPresent(stamp), notes.Remove()); err != nil {
		return err
	}
	if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) {
		return s.removeMovedMark(volume.Name) // no pod has used it
	}
	err = tree.Discard(ctx, s.cfg.Logger, path, s.cfg.LocalDir)
	if err == nil {
		err = s.removeMovedMark(volume.Name)
	}
	return errors.Join(err, s.checkLocalDir())
}
