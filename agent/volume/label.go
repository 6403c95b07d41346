package volume

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/volume/claimlabel"
	"github.com/shepherd-project/shepherd/agent/volume/volumedir"
	"github.com/shepherd-project/shepherd/api/volume/handover"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
)

// labels are those of the local volumes. A change needs mu.
func (s *LocalStore) labels() claimlabel.Labels {
	return claimlabel.Labels{Dir: s.cfg.LocalDir, Logger: s.cfg.Logger}
}

// labelOrigin links the directory of a restored claim to that claim's predecessor.
func (s *LocalStore) labelOrigin(volume string, claim *corev1.PersistentVolumeClaim) {
	origin := claim.Annotations[volumebackup.AnnotationRestoredFrom]
	if origin == "" {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.labels().NoteRestoredFrom(volume, origin)
}

// retireLabel precedes the removal of a volume's directory.
func (s *LocalStore) retireLabel(volume *corev1.PersistentVolume) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if volumemove.SwitchOf(volume) == nil {
		return removeIfPresent(s.labels().Path(volume.Name))
	}
	s.labels().NoteLeft(volume)
	return nil
}

// NoteUses renews the uses in the labels of local volumes, including those that the cluster does not know.
func (s *LocalStore) NoteUses() error {
	volumes, err := s.labels().Volumes()
	used := s.usedVolumes()
	for _, volume := range volumes {
		s.noteUse(volume, used[volume])
	}
	return err
}

func (s *LocalStore) usedVolumes() map[string]bool {
	used := map[string]bool{}
	for _, use := range s.localLinks("*") {
		used[use.volume] = true
	}
	return used
}

// noteUse is told whether the volume was in use a moment ago.
func (s *LocalStore) noteUse(volume string, wasUsed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if label, err := s.labels().Read(volume); err == nil && label.InUse != wasUsed {
		wasUsed = s.isClaimed(volume)
	}
	s.checkUseLocked(volume, wasUsed)
}

// checkUseLocked brings the uses in a label up to date. It must precede each new stamp of a directory that is not
// in use, because the present stamp may be the only trace of a use.
func (s *LocalStore) checkUseLocked(volume string, inUse bool) {
	s.labels().Edit(volume, func(label *volumemove.Directory) bool {
		if label.Claim == "" {
			return false
		}
		stamp := s.stampOf(volume)
		return stamp != nil && addStampedUse(label, *stamp, inUse, time.Now().UTC())
	})
	s.labels().NoteCheck(volume, inUse)
}

// addStampedUse adds what a directory's stamp shows beyond its label. An agent up to v0.9.0 stamps a directory, and
// writes no uses, also after a downgrade. It makes backups too, so the directory would look older than its backup.
func addStampedUse(label *volumemove.Directory, stamp volumedir.Record, inUse bool, now time.Time) (changed bool) {
	stamped := volumemove.Use{
		From: time.Unix(0, stamp.Since).UTC(),
		To:   time.Unix(0, max(stamp.Since, stamp.Written)).UTC(),
		Open: !stamp.Ended,
	}
	if !mergeStampedUse(label, stamped, inUse) {
		return false
	}
	label.InUse = stamped.Open && inUse
	if !stamped.Open || inUse {
		return true
	}
	// Nobody saw the end, which may have come at any time before the stamp's next renewal. That time is an entry of
	// its own, because a use also proves that pods ran throughout.
	latestEnd := stamped.To.Add(volumedir.Renewal)
	if latestEnd.After(now) {
		latestEnd = now
	}
	if latestEnd.After(stamped.To) {
		label.NoteUse(true, latestEnd)
		label.InUse = false
	}
	return true
}

// mergeStampedUse extends the label's last use or adds one, and reports whether it has done either.
func mergeStampedUse(label *volumemove.Directory, stamped volumemove.Use, inUse bool) bool {
	known := label.LastUse()
	if label.Origin.Filled.After(known) {
		known = label.Origin.Filled
	}
	if len(label.Uses) == 0 && label.Origin.Filled.IsZero() {
		known = time.Time{} // the label is that of an earlier release
	}
	if !stamped.To.After(known) {
		return false
	}
	hasNoPause := inUse || stamped.From.Sub(known) <= volumemove.UseRenewal
	if label.InUse && len(label.Uses) > 0 && hasNoPause {
		last := &label.Uses[len(label.Uses)-1]
		last.To, last.Open = stamped.To, stamped.Open
		return true
	}
	// This agent stamps a directory itself when it has filled it, and when it finds that a use is over.
	followsFill := stamped.To.Sub(label.Origin.Filled) <= volumemove.UseRenewal && !stamped.Open
	endsKnownUse := !stamped.From.After(known)
	if followsFill || endsKnownUse {
		return false
	}
	label.InUse = false
	label.NoteUse(true, stamped.From) // which limits the number of uses
	label.Uses[len(label.Uses)-1] = stamped
	return true
}

// stampOf returns nil unless a directory has a stamp that describes it.
func (s *LocalStore) stampOf(volume string) *volumedir.Record {
	dir, err := volumedir.Open(filepath.Join(s.cfg.LocalDir, volume), s.cfg.LocalDir, volume)
	if err != nil {
		return nil // the use stays unknown, and a restore then asks
	}
	defer dir.Close() // read-only
	if dir.Stamp != nil && dir.Stamp.Superseded {
		return nil // the stamp describes the copy that has replaced this directory
	}
	return dir.Stamp
}

// judgeLeftLocked refuses a volume to a claim that has left it. Only a restored cluster binds them again.
func (s *LocalStore) judgeLeftLocked(in *inspection, volume *corev1.PersistentVolume) error {
	label, err := s.labels().Read(in.volume)
	if err != nil || !claimlabel.HasLeft(label, volume) {
		return err
	}
	if in.facts.Accepted {
		label.Left = nil
		if s.labels().Save(in.volume, label) == nil {
			return nil
		}
		return removeIfPresent(s.labels().Path(in.volume)) // a full disk takes no new label
	}
	advice, err := s.adviseOnLater(volume, label)
	if err != nil {
		return err
	}
	switch {
	case in.verdict.Usable():
		in.state = handover.VolumeDiverged
		in.problem = errors.New(advice)
	case in.verdict == volumedir.Absent:
		in.problem = fmt.Errorf("%w: %s", errNoData, advice)
	}
	return nil
}

// adviseOnLater names the latest place of a claim's data that this node knows. The claim may have come back here.
func (s *LocalStore) adviseOnLater(volume *corev1.PersistentVolume, latest volumemove.Directory) (string, error) {
	all, err := s.directories()
	if err != nil {
		return "", err
	}
	place := latest.Left.To
	for range all { // the switches may form a circle
		i := slices.IndexFunc(all, func(d volumemove.Directory) bool { return d.Place == place })
		if i < 0 || all[i].Left == nil {
			break
		}
		place = all[i].Left.To
	}
	advice := fmt.Sprintf("the claim of volume %s was moved to %s, which may have later writes", volume.Name, place)
	if ref := volume.Spec.ClaimRef; place.Node != "" && ref != nil {
		advice += ". To give the claim that directory, run `" + volumemove.AcceptCommand(ref.Namespace+"/"+ref.Name, place.ID()) + "`"
	}
	return advice, nil
}

func (s *LocalStore) directories() ([]volumemove.Directory, error) {
	used := s.usedVolumes()
	return s.labels().List(s.cfg.NodeName, func(volume string) bool { return used[volume] })
}
