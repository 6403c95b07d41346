package volume

import (
	"errors"
	"fmt"

	"github.com/shepherd-project/shepherd/agent/volume/volumedir"
	"github.com/shepherd-project/shepherd/api/base/datadir"
)

var (
	errNoData     = errors.New("the data is not on this node")
	errOutdated   = errors.New("is not the directory that pods last used, so it may lack their last writes")
	errDiverged   = errors.New("was replaced while a pod used it, so it may lack that pod's last writes")
	errUnfinished = errors.New("is a copy that may lack files, because the agent has not seen it finish")
	errRelocated  = errors.New("looks like the directory that pods last used")
	errReverted   = errors.New("has returned to an earlier state, such as a snapshot, so it may lack the last writes")
)

// explain says why pods must not use a directory, and where the right one is. The text changes only with the
// situation, because each change is a write to the cluster.
func (s *LocalStore) explain(in *inspection, claim string) error {
	shown := datadir.Display(in.path)
	latest := in.facts.Latest()
	accept := fmt.Sprintf("`sheepctl volume accept %s --yes`", claim)
	switch {
	case in.verdict == volumedir.Absent:
		return fmt.Errorf("%w: %s is missing%s", errNoData, shown, whereabouts(latest))
	case in.verdict == volumedir.Bare:
		return fmt.Errorf("%w: %s is another, empty directory%s", errNoData, shown, whereabouts(latest))
	case in.verdict == volumedir.Relocated:
		return fmt.Errorf("%s %w, but %s. If this is the same disk, in another adapter or machine, run %s. "+
			"A clone or a snapshot may lack the last writes: then mount the original on %s",
			shown, errRelocated, difference(latest.ID, in.dir.ID), accept, latest.Mount.Point)
	case in.facts.Record != nil && latest.Mount.IsLost():
		return fmt.Errorf("%s %w%s", shown, errOutdated, whereabouts(latest))
	case in.verdict == volumedir.Unfinished:
		return fmt.Errorf("%s %w. When the copy is complete, run %s", shown, errUnfinished, accept)
	case in.facts.OtherKept:
		return fmt.Errorf("%s %w. %s", shown, errDiverged, s.adviseOnKept(in, shown, accept))
	case in.facts.Record == nil && in.facts.Found.IsSuperseded():
		return fmt.Errorf("%s %w%s", shown, errOutdated, whereabouts(in.facts.Found.Stamp))
	case in.facts.Record == nil:
		return fmt.Errorf("%s %w. If you still have the original, which a mount may hide, copy it again, "+
			"and then accept the volume", shown, errDiverged)
	}
	cause := errOutdated
	if in.facts.Marked {
		cause = errDiverged
	} else if latest.ID.Matches(in.dir.ID) {
		cause = errReverted
	}
	return fmt.Errorf("%s %w%s. Put the latest directory back. If you copy its files instead, wait until the copy "+
		"is complete, and run %s", shown, cause, whereabouts(latest), accept)
}

// difference says how the disk of a directory differs from the recorded one.
func difference(recorded, found volumedir.ID) string {
	if recorded.MatchesFileSystem(found) {
		return fmt.Sprintf("only its disk's serial number differs: it is %q, and was %q",
			found.Hardware, recorded.Hardware)
	}
	return fmt.Sprintf("the ID of its file system is %q, and was %q", found.FileSystem, recorded.FileSystem)
}

// whereabouts returns a sentence that names the disk of a record, or "".
func whereabouts(r *volumedir.Record) string {
	if r == nil || r.Mount.Point == "" {
		return ""
	}
	disk := r.Mount.Source
	if r.ID.Hardware != "" {
		disk += " (" + r.ID.Hardware + ")"
	}
	if r.Mount.IsLost() {
		return fmt.Sprintf(". The volume's disk %s is not mounted: mount it on %s", disk, r.Mount.Point)
	}
	return fmt.Sprintf(". The volume was on the disk %s, mounted on %s", disk, r.Mount.Point)
}

// adviseOnKept says how to get the writes of an original that the agent has kept mounted.
func (s *LocalStore) adviseOnKept(in *inspection, shown, accept string) string {
	if isMount(in.path) {
		return fmt.Sprintf("To keep those, run on the node: `umount %s`", shown)
	}
	advice := fmt.Sprintf("To keep those, scale its workload to 0, and run on the node, before any reboot or cleanup: "+
		"`cp -aT %[2]s %[1]s.new && mv -T %[1]s %[1]s.outdated && mv -T %[1]s.new %[1]s`", shown, s.originalPath(in.volume))
	return advice + ". Then run " + accept
}
