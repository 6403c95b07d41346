package claimdata

import (
	"maps"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/volume/replica"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
)

// Evidence is all that is known about the directories and the backups.
type Evidence struct {
	// Directories has each place once.
	Directories []volumemove.Directory
	Backups     []volumebackup.Backup
	Handovers   []Handover
	// Epoch is the restore epoch of the cluster that asks.
	Epoch uint64
	// Unseen reports whether a node may have more directories. "" stands for the replicated volumes. It may be nil.
	Unseen func(node string) bool
	// Unmounted says what to do for each node that lacks a disk. Any claim may have data on that disk.
	Unmounted map[string]string
	// MayHideForks says that such a disk has volumes which the cluster does not know there.
	MayHideForks bool
}

// Claim is a claim as a backup or the cluster has it.
type Claim struct {
	metav1.Object
	// Place is that of its volume at Time. Revision is the cluster's at that time.
	Place    volumemove.Place
	Time     time.Time
	Revision uint64
	// Chosen is when an operator had last chosen its data.
	Chosen time.Time
	// Bound says that it has that volume now, so the backup could not be filled in without erasing what is there.
	Bound bool
	// Suspects may have its data, although no evidence links them to it. One without a volume is a whole node.
	Suspects []volumemove.Place
}

// Location is one of three answers: Newest is set, or Waits is true, or else the claim's newest backup has its data.
type Location struct {
	// Newest is the last copy of the claim's chain.
	Newest *volumemove.Directory
	// Candidates are those among which an operator must choose. One that is Erased cannot be seen.
	Candidates []volumemove.Directory
	// Backups are the claim's newest, and that of a later claim with its name, as far as they exist.
	Backups []volumebackup.Backup
	// Unmounted is the part of Evidence.Unmounted that matters.
	Unmounted map[string]string
	// vanished is the part of an earlier restore's choice that this restore has not seen.
	vanished volumemove.Choice
	// Contested says that the pods must not start on the claim's own volume, even if its node has that.
	Contested bool
	// Unused are the other forks, and the copies of other claims with its name.
	Unused []volumemove.Directory
}

// Waits reports whether the pods must wait for an operator.
func (l Location) Waits() bool {
	hasVanished := len(l.vanished.Copies)+len(l.vanished.Nodes) > 0 || l.vanished.Earlier != ""
	return len(l.Candidates)+len(l.Unmounted) > 0 || hasVanished
}

// Locate finds a claim's data.
func (e Evidence) Locate(c Claim) (l Location) {
	ch := e.chainOf(c)
	if ends := ch.ends(); len(ends) == 1 && !ends[0].Erased {
		l = ch.defend(ends[0])
	} else {
		l = ch.search(ends)
	}
	if l.Waits() {
		ch.offerLaterClaims(&l)
	}
	later := ch.backupOfUndoneClaim()
	if l.Newest == nil { // the chain may have gone on to a later claim, of which only a backup is left
		later = ch.backupOfClaimOtherThan(c.GetUID())
	}
	for _, b := range []volumebackup.Backup{ch.backup, later} {
		if b.Snapshot != "" {
			l.Backups = append(l.Backups, b)
		}
	}
	return l
}

// offerLaterClaims adds the copies of later claims with this name to a choice, because the choice declines them too.
func (ch *chain) offerLaterClaims(l *Location) {
	var unused []volumemove.Directory
	for _, d := range l.Unused {
		if d.LastUse().After(ch.claim.Time) && !ch.isDeclined(&d) {
			l.add(d)
		} else {
			unused = append(unused, d)
		}
	}
	l.Unused = unused
}

// defend takes the chain's last copy, unless a fork or a backup may be later.
func (ch *chain) defend(last *volumemove.Directory) (l Location) {
	for _, d := range ch.others() {
		if ch.isRelated(d) && ch.mayBeLater(d) {
			l.add(*d)
			l.addSuccessor(ch, d)
		} else if !d.Erased && !ch.precedes(d) {
			l.Unused = append(l.Unused, *d)
		}
	}
	for _, place := range ch.claim.Suspects {
		if ch.mayHaveReplaced(place, last) {
			l.add(*ch.at(place))
		}
	}
	for _, heir := range ch.absentHeirs(last) {
		l.addTrace(heir)
	}
	// A copy without a label may be in use, and its record would be a guess.
	isUnrecorded := last.Replica != nil && last.Replica.Port == 0 && last.Place != ch.claim.Place
	if ch.MayHideForks && !last.InUse {
		l.Unmounted = maps.Clone(ch.Unmounted)
	}
	hasLaterBackup := ch.hasLaterBackup(last) || ch.backupOfUndoneClaim().Snapshot != ""
	if !l.Waits() && !hasLaterBackup && !isUnrecorded {
		l.Newest = last
		return l
	}
	l.Candidates = slices.Insert(l.Candidates, 0, *last)
	l.Contested = true
	return l
}

// mayHaveReplaced reports whether v0.8.0 may have filled a suspect in place of the claim's volume. That leaves no trace.
func (ch *chain) mayHaveReplaced(suspect volumemove.Place, last *volumemove.Directory) bool {
	isUnproven := last.Place == ch.claim.Place && last.Claim == "" && !last.InUse
	isMoveTarget := slices.ContainsFunc(ch.Directories, func(d volumemove.Directory) bool {
		return d.Left != nil && d.Left.To == suspect
	})
	return isUnproven && suspect.Node == last.Node && !isMoveTarget
}

// mayBeLater reports whether a fork may have writes that the chain should have. That the chain was in use meanwhile
// proves nothing: a machine that was cut off runs on, although no client reaches it.
func (ch *chain) mayBeLater(d *volumemove.Directory) bool {
	if ch.isDeclined(d) || ch.precedes(d) {
		return false
	}
	last := d.LastUse()
	wasGivenUp := !last.IsZero() && last.Before(ch.claim.Time) // the cluster has gone on without it
	return !wasGivenUp
}

// hasLaterBackup reports whether another restore has made a backup of the claim without this chain. That backup is
// then of a fork, which may be gone.
func (ch *chain) hasLaterBackup(last *volumemove.Directory) bool {
	known := []uint64{ch.Epoch, replica.HistoryOf(ch.claim.Revision), replica.HistoryOf(last.Revision)}
	b := ch.backup
	if b.Snapshot == "" || slices.Contains(known, replica.HistoryOf(b.Revision)) || len(last.Uses) == 0 {
		return false
	}
	isLater := b.Time.After(ch.claim.Time) && b.Time.After(last.Origin.State) && b.Time.After(ch.chosen())
	return isLater && !ch.wasServing(b)
}

// backupOfUndoneClaim returns the newest backup of a later claim with this name, which a restore of the cluster undoes.
// It is zero if there is none, or if an operator has chosen other data since. That claim's directory may be out of sight.
func (ch *chain) backupOfUndoneClaim() volumebackup.Backup {
	return ch.backupOfClaimOtherThan(ch.uids...)
}

func (ch *chain) backupOfClaimOtherThan(uids ...types.UID) (newest volumebackup.Backup) {
	for _, b := range ch.Backups {
		isNamesake := b.Namespace+"/"+b.Claim == ch.name() && b.ClaimUID != "" && !slices.Contains(uids, b.ClaimUID)
		isLater := b.Time.After(ch.claim.Time) && b.Time.After(ch.chosen())
		if ch.claim.Bound && isNamesake && isLater && b.Time.After(newest.Time) {
			newest = b
		}
	}
	return newest
}

// search is for a chain without one last copy. It looks for anything that may be newer than the backup.
func (ch *chain) search(ends []*volumemove.Directory) (l Location) {
	for _, d := range ends {
		isTrace := d.Place != ch.claim.Place && ch.isUnseen(d.Node)
		if !d.Erased || isTrace {
			l.Candidates = append(l.Candidates, *d)
		}
	}
	l.Contested = len(l.Candidates) > 0 || len(ends) == 0
	for _, d := range slices.Concat(ch.members, ch.others()) {
		isOwn := d.Place == ch.claim.Place
		isInTheWay := isOwn && ch.claim.Bound && !d.Erased
		isNewer := d.LastUse().IsZero() || d.LastUse().After(ch.backup.Time)
		mayBeWanted := isNewer || len(ends) == 0
		switch {
		case isInTheWay:
			l.add(*d)
			l.Contested = true
		case ch.isRelated(d) && mayBeWanted && !ch.isDeclined(d):
			l.add(*d)
			l.addSuccessor(ch, d)
			if !d.Erased && ch.mayBeLater(d) {
				l.Contested = true
			}
		case !d.Erased && !ch.precedes(d) && !slices.Contains(ends, d):
			l.Unused = append(l.Unused, *d)
		}
	}
	for _, place := range ch.claim.Suspects {
		l.addTrace(*ch.at(place))
	}
	l.Unmounted = maps.Clone(ch.Unmounted)
	return l
}

// add leaves out a directory that does not exist.
func (l *Location) add(d volumemove.Directory) {
	if !d.Erased {
		l.addTrace(d)
	}
}

func (l *Location) addTrace(d volumemove.Directory) {
	if !slices.ContainsFunc(l.Candidates, func(other volumemove.Directory) bool { return other.Place == d.Place }) {
		l.Candidates = append(l.Candidates, d)
	}
}

// addSuccessor follows a fork that has gone on to a node which does not respond, or to a copy without a label.
func (l *Location) addSuccessor(ch *chain, d *volumemove.Directory) {
	if d.Left == nil || d.Left.To.Volume == "" || ch.has(d.Left.To) {
		return
	}
	next := ch.at(d.Left.To)
	isUnseen := next.Erased && next.Left == nil && ch.isUnseen(next.Node)
	isUnlabelled := !next.Erased && next.Claim == ""
	if isUnseen || isUnlabelled {
		l.addTrace(*next)
	}
}
