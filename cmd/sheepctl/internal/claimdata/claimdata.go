// Package claimdata decides where a claim's newest data is. It is pure, and every restore and replacement asks it.
//
// A claim changes its volume in a move, a conversion and a restore, so a volume's name in a backup proves nothing.
// The evidence is in volumemove.Directory: it comes from the nodes' disks, or from the PersistentVolumes of a cluster
// that has forgotten nothing.
package claimdata

import (
	"cmp"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/volumebackup"
	"github.com/shepherd-project/shepherd/api/volumemove"
)

// Evidence is all that is known about the directories and the backups.
type Evidence struct {
	Directories []volumemove.Directory
	Backups     []volumebackup.Backup
	// Unseen reports whether a node may have more directories. "" stands for the replicated volumes. It may be nil.
	Unseen func(node string) bool
}

// Claim is a claim as a backup or the cluster has it.
type Claim struct {
	metav1.Object
	// Place is that of its volume at Revision.
	Place    volumemove.Place
	Revision uint64
	// Bound says that it has that volume now, so the backup could not be filled in without erasing what is there.
	Bound bool
	// Suspects may have its data, although no evidence links them to it. One without a volume is a whole node.
	Suspects []volumemove.Place
}

// Location is the result of Locate. If it is empty, the claim's newest backup has the newest data that exists.
type Location struct {
	// Newest is the directory that pods last used, if it exists.
	Newest *volumemove.Directory
	// Candidates may be newer than the backup, if Newest is nil. Only an operator can choose among them.
	Candidates []volumemove.Directory
}

// Locate ranks a claim's directories and its backup.
func (e Evidence) Locate(c Claim) Location {
	line := e.lineOf(c)
	last := line[0]
	if last.Left == nil && !last.Erased {
		return Location{Newest: &last}
	}
	var l Location
	if last.Left == nil && last.Place != c.Place && e.Unseen != nil && e.Unseen(last.Node) {
		l.add(last)
	}
	backup, _ := volumebackup.NewestOf(e.Backups, c)
	for _, d := range line {
		inTheWay := c.Bound && d.Place == c.Place
		if !d.Erased && (inTheWay || d.Left == nil || d.Left.Time.IsZero() || isNewer(d, backup)) {
			l.add(d)
		}
	}
	for _, d := range e.Directories {
		isOriginal := d.Left != nil && (d.Left.To.Volume == c.Place.Volume || d.Left.Claim == c.GetUID())
		mayBeHeir := d.Left == nil && isRestoredNamesake(d, c)
		if !d.Erased && (isOriginal && isNewer(d, backup) || mayBeHeir) {
			l.add(d)
		}
	}
	for _, place := range c.Suspects {
		l.add(volumemove.Directory{Place: place})
	}
	return l
}

// isNewer is for a directory that its claim has left. It is false if an operator has chosen other data in its place.
func isNewer(d volumemove.Directory, b volumebackup.Backup) bool {
	return d.Left.Copied && d.Left.Time.After(b.Time)
}

func (l *Location) add(d volumemove.Directory) {
	if !slices.ContainsFunc(l.Candidates, func(other volumemove.Directory) bool { return other.Place == d.Place }) {
		l.Candidates = append(l.Candidates, d)
	}
}

// lineOf returns the directories that a claim has had since its revision, the last one first. It is never empty.
// A directory ranks by its revision, and above the one that was left for it.
func (e Evidence) lineOf(c Claim) (line []volumemove.Directory) {
	ranks := map[volumemove.Place]uint64{}
	follow := func(d volumemove.Directory) {
		seen := map[volumemove.Place]bool{}
		for rank := c.Revision; !seen[d.Place]; rank++ {
			seen[d.Place] = true
			if _, known := ranks[d.Place]; !known {
				line = append(line, d)
			}
			rank = max(rank, d.Revision, ranks[d.Place])
			ranks[d.Place] = rank
			if d.Left == nil || d.Left.To.Volume == "" {
				return
			}
			d = e.at(d.Left.To)
			if d.Claim != "" && d.Claim != nameOf(c) { // another claim has got it since
				return
			}
		}
	}
	own := e.at(c.Place)
	follow(own)
	isIntact := !own.Erased && own.Left == nil
	byRevision := func(a, b volumemove.Directory) int { return cmp.Compare(a.Revision, b.Revision) }
	uids := []types.UID{c.GetUID()}
	for _, d := range slices.SortedStableFunc(slices.Values(e.Directories), byRevision) {
		served := slices.ContainsFunc(d.UIDs, func(uid types.UID) bool { return slices.Contains(uids, uid) })
		inherited := isRestoredNamesake(d, c) && slices.Contains(uids, e.predecessorOf(d))
		isFork := isIntact && d.Volume == own.Volume // a rehearsal has filled it, and has the higher revisions
		if d.Revision > c.Revision && (served || inherited) && !isFork {
			uids = append(uids, d.UIDs...)
			follow(d)
		}
	}
	slices.SortStableFunc(line, func(a, b volumemove.Directory) int { return cmp.Compare(ranks[b.Place], ranks[a.Place]) })
	return line
}

// at returns an erased directory for a place of which nothing is known.
func (e Evidence) at(place volumemove.Place) volumemove.Directory {
	for _, d := range e.Directories {
		if d.Place == place {
			return d
		}
	}
	return volumemove.Directory{Place: place, Erased: true}
}

func nameOf(c Claim) string { return c.GetNamespace() + "/" + c.GetName() }

func isRestoredNamesake(d volumemove.Directory, c Claim) bool {
	return d.Claim == nameOf(c) && d.RestoredFrom != "" && d.Revision > c.Revision
}

// predecessorOf returns the claim from which a directory's claim was restored, or "" if that is unknown.
func (e Evidence) predecessorOf(d volumemove.Directory) types.UID {
	if uid, named := strings.CutPrefix(d.RestoredFrom, "claim/"); named {
		return types.UID(uid)
	}
	for _, b := range e.Backups {
		if b.Snapshot == d.RestoredFrom {
			return b.ClaimUID
		}
	}
	return ""
}
