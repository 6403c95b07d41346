package nsrestore

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/api/volume/deletedvolume"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
)

// doubts says why the data that a claim has or gets may not be what the user wants. The newest backup
// is often from after the mistake.
func (p *planner) doubts(s *step, steps []*step) (doubts []string) {
	if s.resource != claims {
		return nil
	}
	if earlier, found := p.predecessor(s.object); found {
		doubts = append(doubts, "an earlier claim of that name has "+offer(earlier))
	}
	if later := p.laterDeletedVolume(s); later != nil {
		doubts = append(doubts, fmt.Sprintf("a later claim of that name has newer data in volume %s: for that, "+
			"do afterwards as `sheepctl describe pv %[1]s` says", later.Name))
	}
	if doubt := p.ageDoubt(s); doubt != "" {
		doubts = append(doubts, doubt)
	}
	if !s.fills() {
		return doubts
	}
	b := s.data.backup
	isChosen := func(other volumebackup.Backup) bool { return other.Snapshot == b.Snapshot }
	if slices.ContainsFunc(volumebackup.Unattributed(p.now.catalog, s), isChosen) {
		doubts = append(doubts, "its backup has no UID, so it may be of a later claim of that name. The one before has "+
			offer(volumebackup.OfClaim(p.now.catalog, s)[0]))
	}
	if doubt := p.successorDoubt(s); doubt != "" {
		doubts = append(doubts, doubt)
	}
	own := slices.DeleteFunc(p.backupsOf(s.object), func(other volumebackup.Backup) bool { return other.Revision > b.Revision })
	if fuller := volumebackup.Fuller(own, s.GetAnnotations()[volumebackup.AnnotationAcceptShrink]); len(fuller) > 0 {
		doubts = append(doubts, "its backup has shrunk to almost nothing since "+offer(fuller[0]))
	}
	if p.countGroup(steps, b.Group) < b.GroupSize {
		doubts = append(doubts, "the other claims of its pods will not have the data of the same instant")
	}
	return doubts
}

func offer(b volumebackup.Backup) string {
	return describe(b) + ": for that, give --at " + stamp(b.Time)
}

// predecessor returns the last backup of an earlier claim of the same name, unless a restore has settled that.
func (p *planner) predecessor(claim *object) (volumebackup.Backup, bool) {
	own := volumebackup.OfClaim(p.now.catalog, claim)
	restored := claim.GetAnnotations()[volumebackup.AnnotationRestoredFrom] != ""
	for _, list := range volumebackup.ByOwner(p.now.catalog, claim.GetNamespace(), claim.GetName()) {
		other := len(own) == 0 || list[0].Owner() != own[0].Owner()
		if other && !restored && !list[0].Time.After(claim.GetCreationTimestamp().Time) {
			return list[0], true
		}
	}
	return volumebackup.Backup{}, false
}

// successorDoubt is "" unless a claim that has lost its data is filled, and a later claim of its name has a newer backup.
func (p *planner) successorDoubt(s *step) string {
	if !s.fills() || s.action == overwrite {
		return ""
	}
	for _, list := range volumebackup.ByOwner(p.now.catalog, s.GetNamespace(), s.GetName()) {
		b := list[0]
		later := b.Revision > s.data.backup.Revision && b.Time.After(s.GetCreationTimestamp().Time)
		if b.ClaimUID != "" && b.ClaimUID != s.GetUID() && later {
			return fmt.Sprintf("a later claim of that name has %s: for that, run "+
				"`sheepctl backup restore-volume %s/%s --replace --at %.8s` afterwards", describe(b), b.Namespace, b.Claim, b.Snapshot)
		}
	}
	return ""
}

// countGroup counts the claims that get, or have got, the backups of one instant.
func (p *planner) countGroup(steps []*step, group string) (n int) {
	for _, b := range p.now.catalog {
		has := func(s *step) bool {
			if s.fills() {
				return s.data.fill.Snapshot == b.Snapshot
			}
			return s.present != nil && s.present.GetAnnotations()[volumebackup.AnnotationRestoredFrom] == b.Snapshot
		}
		if b.Group == group && slices.ContainsFunc(steps, has) {
			n++
		}
	}
	return n
}

// checkDoubts returns warnings. It fails instead if it would have to guess which data to restore.
func (p *planner) checkDoubts(steps []*step) (warnings []string, err error) {
	guesses := false
	for _, s := range steps {
		for _, doubt := range p.doubts(s, steps) {
			warnings = append(warnings, fmt.Sprintf("%s: %s", s, doubt))
			guesses = guesses || s.writes() || s.data != nil
		}
	}
	ofMembers, avoidable := p.memberWarnings(steps)
	warnings = append(warnings, ofMembers...)
	guesses = guesses || avoidable
	savesClaims := slices.ContainsFunc(steps, func(s *step) bool { return s.resource == claims })
	whole := len(p.saved.only) == 0
	for _, b := range p.unlistedClaims() {
		startsEmpty := p.wouldStartEmpty(b.Claim)
		if whole || startsEmpty {
			warnings = append(warnings, "this backup lacks the claim "+b.Claim+" with "+describe(b)+
				". For that, give --at, or run `sheepctl backup restore-volume`.")
		}
		returnsWithoutData := whole && hasWork(steps) && !savesClaims
		guesses = guesses || startsEmpty || returnsWithoutData
	}
	for _, v := range p.deletedVolumesLeftOut(steps) {
		isNewer := deletedvolume.Since(v).After(p.saved.header.Created)
		startsEmpty := p.wouldStartEmpty(v.Spec.ClaimRef.Name)
		if whole || startsEmpty {
			warnings = append(warnings, "the "+deletedvolume.Advice(v)+".")
		}
		guesses = guesses || (startsEmpty && isNewer)
	}
	if warning := p.withheldWarning(); warning != "" {
		warnings = append(warnings, warning+".")
	}
	if warning, wasEmptied := p.earlierDeletions(); warning != "" {
		warnings = append(warnings, warning+".")
		guesses = guesses || (wasEmptied && hasWork(steps))
	}
	if warning, isUnfilled := p.saved.gap(); warning != "" {
		warnings = append(warnings, warning+".")
		guesses = guesses || (isUnfilled && whole && hasWork(steps))
	}
	if whole && p.saved.namespace.GetAnnotations()[annotationRestoring] != "" && hasWork(steps) {
		warnings = append(warnings, "this backup was made while a restore was not complete, so it may lack objects. "+
			"For an earlier one, see `sheepctl backup list`.")
		guesses = true
	}
	if !guesses || !p.req.wantsNewest() {
		return warnings, nil
	}
	return nil, errors.New("the newest backups may not have the data that you want:\n- " + strings.Join(warnings, "\n- ") +
		"\nTo restore the newest ones anyway, give --at " + stamp(p.afterNewest()))
}

// wouldStartEmpty reports whether a StatefulSet returns that would create the claim with an empty volume.
func (p *planner) wouldStartEmpty(claim string) bool {
	return slices.ContainsFunc(p.saved.selectedSets(), func(set *object) bool {
		return p.now.objects[set.key()] == nil && createsClaim(set, claim)
	})
}

// afterNewest is the time with which a user confirms the plan for the newest data.
func (p *planner) afterNewest() time.Time {
	newest := p.saved.header.Created
	for _, b := range p.now.catalog {
		if b.Time.After(newest) {
			newest = b.Time
		}
	}
	return newest.Truncate(time.Second).Add(time.Second)
}
