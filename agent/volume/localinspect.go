package volume

import (
	"errors"
	"fmt"
	"io/fs"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/volume/volumedir"
	"github.com/shepherd-project/shepherd/api/volume/handover"
	"github.com/shepherd-project/shepherd/api/volume/replica"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
)

// inspection is a local volume's directory at one moment. Package volumedir has the rules.
type inspection struct {
	localState
	volume, path string
	dir          *volumedir.Dir // nil if there is none
	facts        volumedir.Facts
}

// inspect returns the state of a volume, and fails if that is unknown. The volume may come from a cache.
func (s *LocalStore) inspect(volume *corev1.PersistentVolume) (localState, error) {
	return s.withInspection(volume, func(in *inspection) error {
		switch in.facts.Step(false) {
		case volumedir.Begin, volumedir.Renew, volumedir.End:
			in.due = true
			return nil
		case volumedir.Reseal:
			s.warnOfStamp(in.volume, in.dir.Seal(*in.facts.Latest()))
		}
		in.propose(*in.facts.Latest())
		return nil
	})
}

// advance is inspect for a volume that was just read from the servers. It stamps the directory, and
// returns the record that the cluster must store next. mount is that of a pod which is about to start, or "".
func (s *LocalStore) advance(volume *corev1.PersistentVolume, mount string) (localState, error) {
	return s.withInspection(volume, func(in *inspection) (err error) {
		starts := mount != ""
		if starts {
			if err := s.checkNotMovedLocked(in.volume); err != nil {
				return err
			}
		}
		s.checkUseLocked(in.volume, in.facts.Claimed) // a power cut may have ended the last use
		record, errStamp := in.take(in.facts.Step(starts), starts || in.facts.Claimed)
		s.warnOfStamp(in.volume, errStamp)
		in.propose(record)
		delete(s.overdue, in.volume)
		if original := in.facts.Latest(); original != nil && !original.ID.Matches(record.ID) {
			if err := volumedir.Supersede(in.path, *original, record); err != nil {
				s.cfg.Logger.Warn("cannot mark the original of a moved volume as outdated", "volume", in.volume, "error", err)
			}
		}
		if !starts {
			return nil
		}
		if in.info, err = in.dir.Stat(); err != nil {
			return err
		}
		s.labels().NoteUse(in.volume, true)
		return localUse{in.volume, mount}.record() // from now on, nobody seals the directory
	})
}

// take carries out a step, and returns the directory's record. That is valid also with an error.
func (in *inspection) take(step volumedir.Step, busy bool) (volumedir.Record, error) {
	switch step {
	case volumedir.Begin:
		record, errBegin := in.dir.Begin(in.facts.Expected(), time.Now())
		if busy {
			return record, errors.Join(errBegin, in.dir.Unseal())
		}
		record, errEnd := in.dir.End(record)
		return record, errors.Join(errBegin, errEnd)
	case volumedir.Renew:
		return in.dir.Begin(in.facts.Expected(), time.Now())
	case volumedir.End:
		return in.dir.End(*in.facts.Latest())
	}
	return *in.facts.Latest(), nil
}

// propose notes the directory's record, unless the cluster has it already.
func (in *inspection) propose(record volumedir.Record) {
	if in.facts.Record == nil || *in.facts.Record != record {
		in.record = record.String()
	}
}

func (s *LocalStore) warnOfStamp(volume string, err error) {
	if err != nil {
		s.cfg.Logger.Warn("cannot mark a volume's directory, so a copy of it will need `sheepctl volume accept`",
			"volume", volume, "error", err)
	}
}

// withInspection inspects a volume under the lock, and calls usable if pods may use its directory.
func (s *LocalStore) withInspection(volume *corev1.PersistentVolume, usable func(*inspection) error) (localState, error) {
	path, err := s.Path(volume)
	if err != nil {
		return localState{}, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	in := &inspection{volume: volume.Name, path: path}
	in.dir, err = volumedir.Open(path, s.cfg.LocalDir, volume.Name)
	if err == nil {
		defer in.dir.Close() // its writes were synced
		in.facts.Found = &in.dir.Found
	} else if !isAbsent(err) {
		return localState{}, err
	}
	if err := s.judgeLocked(in, volume); err != nil {
		return in.localState, err
	}
	s.noteVerdictLocked(in)
	if in.problem != nil {
		if expected := in.facts.Expected(); expected != nil {
			in.propose(*expected) // the cluster may lack the end of the last use
		}
		return in.localState, nil
	}
	if err := errors.Join(s.forgetOriginal(in.volume), s.checkLocalDirLocked(true)); err != nil {
		return localState{}, err
	}
	s.labels().NoteBound(volume, volumemove.Place{Node: s.cfg.NodeName, Volume: volume.Name})
	err = usable(in)
	return in.localState, err
}

// judgeLocked gathers the facts, and sets the state.
func (s *LocalStore) judgeLocked(in *inspection, volume *corev1.PersistentVolume) error {
	errLocalDir := s.checkLocalDirLocked(false)
	if errLocalDir != nil && !errors.Is(errLocalDir, errOtherLocalDir) {
		return errLocalDir
	}
	if err := errors.Join(s.addUsesLocked(in), s.addNotesLocked(in)); err != nil {
		return err
	}
	record, errRecord := volumedir.Parse(volume.Annotations[handover.AnnotationVolumeDirectory])
	in.facts.Record = record
	in.facts.Accepted = handover.VolumeStateOf(volume.Annotations) == handover.VolumeAccepted
	in.facts.Blocked = handover.VolumeStateOf(volume.Annotations).Blocks()
	in.facts.Overdue = s.overdue[in.volume] || record != nil && in.facts.Latest().IsOverdue(time.Now())
	in.facts.DiskLost = errors.Is(errLocalDir, errLocalDiskLost)
	in.verdict = in.facts.Verdict()

	in.state = handover.VolumeMissing
	switch in.verdict {
	case volumedir.Outdated, volumedir.Replaced, volumedir.Unfinished, volumedir.Relocated:
		in.state = handover.VolumeDiverged
	}
	switch lacksVolumes := errLocalDir != nil && !in.facts.DiskLost; {
	case lacksVolumes, in.facts.DiskLost && record == nil && !in.verdict.Usable():
		in.problem = errLocalDir
	case !in.verdict.Usable():
		in.problem = s.explain(in, replica.ClaimOf(volume))
	case errRecord != nil && !in.facts.Accepted:
		in.state = handover.VolumeDiverged
		in.problem = fmt.Errorf("the annotation %s of volume %s is unreadable: %w",
			handover.AnnotationVolumeDirectory, in.volume, errRecord)
	default:
		in.state = handover.VolumeCreated
	}
	if err := s.judgeMovedLocked(in, volume); err != nil || errLocalDir != nil {
		return err
	}
	s.labels().NoteLeft(volume)
	return s.judgeLeftLocked(in, volume)
}

// Find is Path for a volume whose directory has the last writes. If it has no directory, the error
// is fs.ErrNotExist, unless the volumes' disk may not be mounted.
func (s *LocalStore) Find(volume *corev1.PersistentVolume) (string, error) {
	path, err := s.Path(volume)
	if err != nil {
		return "", err
	}
	_, err = s.find(volume)
	return path, err
}

// find returns the error of Find, with the verdict behind it if there is one.
func (s *LocalStore) find(volume *corev1.PersistentVolume) (volumedir.Verdict, error) {
	found, err := s.withInspection(volume, func(*inspection) error { return nil })
	if err != nil {
		return "", fmt.Errorf("%v", err) // whatever its cause, it does not say that the volume is missing
	}
	if found.problem == nil {
		return found.verdict, nil
	}
	if err := s.checkLocalDir(); err != nil {
		return "", fmt.Errorf("%v", err)
	}
	if found.verdict == volumedir.Absent {
		return found.verdict, fmt.Errorf("%w (%w)", found.problem, fs.ErrNotExist)
	}
	return found.verdict, found.problem
}
