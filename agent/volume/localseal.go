package volume

import (
	"errors"
	"os"
	"path/filepath"

	"github.com/shepherd-project/shepherd/agent/volume/volumedir"
)

// A directory is sealed when its last pod has ended, so that a later copy can prove itself. That takes only
// the directory's stamp and the node's notes, and no server.

// endUses must precede the removal of a pod's mounts, which are the only way to a hidden directory.
func (s *LocalStore) endUses(uid string) (err error) {
	for _, use := range s.localUses(uid) {
		err = errors.Join(err, s.endUse(use))
	}
	return err
}

// endUse seals the directory of a pod that has stopped, unless another pod has the volume.
func (s *LocalStore) endUse(use localUse) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.keepOriginalLocked(use); err != nil {
		return err
	}
	if err := removeIfPresent(useLink(use.mount)); err != nil {
		return err
	}
	if !s.isClaimed(use.volume) {
		s.labels().NoteUse(use.volume, false)
		s.sealLocked(use.mount, use.volume)
	}
	return nil
}

// Seal marks all local volumes as unused, so that copies of them are accepted after a move to another
// disk. Every pod must have stopped.
func (s *LocalStore) Seal() error {
	if err := s.keepOriginals("*"); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, use := range s.localUses("*") {
		s.labels().NoteUse(use.volume, false)
		s.sealLocked(use.mount, use.volume)
	}
	entries, err := os.ReadDir(s.cfg.LocalDir) // after a power cut, no mount leads to the volumes
	for _, entry := range entries {
		if checkName(entry.Name()) == nil {
			s.checkUseLocked(entry.Name(), false)
			s.sealLocked(filepath.Join(s.cfg.LocalDir, entry.Name()), entry.Name())
		}
	}
	if isAbsent(err) {
		return nil
	}
	return err
}

// sealLocked only logs a failure, which must not keep a pod from being removed.
func (s *LocalStore) sealLocked(path, volume string) {
	s.warnOfStamp(volume, s.trySealLocked(path, volume))
}

// trySealLocked leaves alone a directory that was refused, or may be an early copy.
func (s *LocalStore) trySealLocked(path, volume string) error {
	dir, err := volumedir.Open(path, s.cfg.LocalDir, volume)
	if isAbsent(err) {
		return nil
	}
	if err != nil {
		return err
	}
	defer dir.Close() // its writes were synced
	notes := s.notesOf(volume)
	facts := volumedir.Facts{Found: &dir.Found}
	if facts.Ended, facts.Refusal, err = notes.Read(); err != nil {
		return err
	}
	if !isSameDir(path, filepath.Join(s.cfg.LocalDir, volume)) {
		facts.Refusal = nil // that is for the directory which hides this one
	}
	if !facts.MayEnd() || dir.Stamp.Ended && dir.IsSealed() {
		return nil
	}
	ended, err := dir.End(*dir.Stamp)
	return errors.Join(err, notes.SaveEnd(ended))
}

// isSealed reports whether a pod's mount leads to a directory that is marked as unused.
func (s *LocalStore) isSealed(use localUse) (bool, error) {
	dir, err := volumedir.Open(use.mount, s.cfg.LocalDir, use.volume)
	if err != nil {
		return false, err
	}
	defer dir.Close() // read-only
	return dir.IsSealed(), nil
}

// unstampClone handles a cloned disk that has taken the path of a directory in use. Only the pod's mount may
// show that they are two, and it ends with the pod.
func (s *LocalStore) unstampClone(use localUse, path string) error {
	original, err := volumedir.Open(use.mount, s.cfg.LocalDir, use.volume)
	if err != nil {
		return err
	}
	clone, err := volumedir.Open(path, s.cfg.LocalDir, use.volume)
	if err != nil {
		return errors.Join(err, original.Close())
	}
	if clone.ID.Matches(original.ID) {
		err = clone.Unstamp()
	}
	return errors.Join(err, clone.Close(), original.Close())
}
