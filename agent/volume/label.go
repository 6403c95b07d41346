package volume

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/internal/volumedir"
	"github.com/shepherd-project/shepherd/api/atomicfile"
	"github.com/shepherd-project/shepherd/api/handover"
	"github.com/shepherd-project/shepherd/api/replica"
	"github.com/shepherd-project/shepherd/api/volumebackup"
	"github.com/shepherd-project/shepherd/api/volumemove"
)

// Each local volume has a label beside it, which says whose data it has: see volumemove.Directory. The label of a
// volume whose claim has gone on to another outlives the directory, because an older backup still names that volume.

// maxLabelUIDs limits how many restores of a namespace a label remembers.
const maxLabelUIDs = 16

func (m *Manager) labelPath(volume string) string {
	return filepath.Join(m.cfg.LocalDir, volumemove.LabelDir, volume)
}

// readLabel returns the zero value for a volume without one.
func (m *Manager) readLabel(volume string) (volumemove.Directory, error) {
	text, err := atomicfile.Read(m.labelPath(volume))
	if isAbsent(err) {
		return volumemove.Directory{}, nil
	}
	return volumemove.ParseLabel(text), err
}

// editLabelLocked only logs a failure, so that a full disk stops no pod. The volume's next check tries again.
func (m *Manager) editLabelLocked(volume string, edit func(*volumemove.Directory) (changed bool)) {
	label, err := m.readLabel(volume)
	if err == nil && edit(&label) {
		text, _ := json.Marshal(label) // strings, numbers and the cluster's times always encode
		err = atomicfile.Save(m.labelPath(volume), text, 0o600)
	}
	if err != nil {
		m.cfg.Logger.Warn("cannot note a volume's claim, so a restore of the cluster may not find its data",
			"volume", volume, "error", err)
	}
}

// labelBoundLocked is for a directory that pods may use. The volume may come from a cache.
func (m *Manager) labelBoundLocked(volume *corev1.PersistentVolume) {
	ref := volume.Spec.ClaimRef
	revision, err := strconv.ParseUint(volume.ResourceVersion, 10, 64)
	if err != nil || ref == nil || ref.UID == "" {
		return
	}
	if volume.Status.Phase != corev1.VolumeBound || volumemove.SwitchOf(volume) != nil {
		return
	}
	accepted := handover.VolumeStateOf(volume.Annotations) == handover.VolumeAccepted
	m.editLabelLocked(volume.Name, func(label *volumemove.Directory) bool {
		isCurrent := len(label.UIDs) > 0 && label.UIDs[len(label.UIDs)-1] == ref.UID && !accepted
		if label.Left == nil && (isCurrent || revision <= label.Revision) {
			return false
		}
		next := volumemove.Directory{Claim: replica.ClaimOf(volume), Revision: revision}
		if label.Claim == next.Claim {
			next.UIDs = label.UIDs[max(0, len(label.UIDs)+1-maxLabelUIDs):]
		}
		next.UIDs = slices.Compact(append(next.UIDs, ref.UID))
		*label = next
		return true
	})
}

// labelLeftLocked notes that the claim has gone on to another volume, if it has.
func (m *Manager) labelLeftLocked(volume *corev1.PersistentVolume) {
	left := volumemove.SwitchOf(volume)
	if left == nil {
		return
	}
	m.editLabelLocked(volume.Name, func(label *volumemove.Directory) bool {
		isNew := label.Left == nil
		label.Left = left
		return isNew
	})
}

// labelOrigin links the directory of a restored claim to that claim's predecessor.
func (m *Manager) labelOrigin(volume string, claim *corev1.PersistentVolumeClaim) {
	origin := claim.Annotations[volumebackup.AnnotationRestoredFrom]
	if origin == "" {
		return
	}
	origin = fmt.Sprintf("%.100s", origin) // a tenant can write it
	m.local.Lock()
	defer m.local.Unlock()
	m.editLabelLocked(volume, func(label *volumemove.Directory) bool {
		changed := label.RestoredFrom != origin
		label.RestoredFrom = origin
		return changed
	})
}

// retireLabel precedes the removal of a volume's directory.
func (m *Manager) retireLabel(volume *corev1.PersistentVolume) error {
	m.local.Lock()
	defer m.local.Unlock()
	if volumemove.SwitchOf(volume) == nil {
		return removeIfPresent(m.labelPath(volume.Name))
	}
	m.labelLeftLocked(volume)
	return nil
}

// judgeLeftLocked refuses a volume to a claim that has left it. Only a restored cluster binds them again.
func (m *Manager) judgeLeftLocked(in *inspection, volume *corev1.PersistentVolume) error {
	label, err := m.readLabel(in.volume)
	ref := volume.Spec.ClaimRef
	if err != nil || label.Left == nil || ref == nil {
		return err
	}
	if label.Left.Claim != ref.UID && !slices.Contains(label.UIDs, ref.UID) {
		return nil
	}
	if in.facts.Accepted {
		return removeIfPresent(m.labelPath(in.volume)) // a full disk would not take the new label
	}
	advice, err := m.adviseOnLater(volume, label)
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
func (m *Manager) adviseOnLater(volume *corev1.PersistentVolume, latest volumemove.Directory) (string, error) {
	all, err := m.directories()
	if err != nil {
		return "", err
	}
	for _, d := range all {
		if slices.Contains(d.UIDs, volume.Spec.ClaimRef.UID) && d.Revision > latest.Revision {
			latest = d
		}
	}
	place := latest.Place
	if latest.Left != nil {
		place = latest.Left.To
	}
	advice := fmt.Sprintf("the claim of volume %s was moved to %s, which may have later writes", volume.Name, place)
	if place.Node != "" {
		advice += ". To give the claim that directory, run `" + volumemove.AdoptCommand(volume.Name, place) + "`"
	}
	return advice, nil
}

func (m *Manager) directories() ([]volumemove.Directory, error) {
	list := func(name string) (names []string, err error) {
		entries, err := os.ReadDir(filepath.Join(m.cfg.LocalDir, name))
		if isAbsent(err) {
			return nil, nil
		}
		for _, entry := range entries {
			names = append(names, entry.Name())
		}
		return names, err
	}
	read := func(name string) (string, error) { return atomicfile.Read(filepath.Join(m.cfg.LocalDir, name)) }
	readLink := func(name string) (string, error) { return os.Readlink(filepath.Join(m.cfg.LocalDir, name)) }
	return volumemove.ListDirectories(m.cfg.NodeName, list, read, readLink)
}

// ServeDirectories is the handler of volumemove.PathDirectories.
func (m *Manager) ServeDirectories(w http.ResponseWriter, _ *http.Request) {
	all, err := m.directories()
	if err := errors.Join(err, m.checkLocalDir()); err != nil { // a disk that is not mounted would look empty
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	if err := json.NewEncoder(w).Encode(all); err != nil {
		m.cfg.Logger.Debug("list of local volumes not sent", "error", err)
	}
}
