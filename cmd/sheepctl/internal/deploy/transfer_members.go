package deploy

import (
	"context"
	"maps"
	"slices"

	"github.com/shepherd-project/shepherd/api/members"
	"github.com/shepherd-project/shepherd/api/volumebackup"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/volumes"
)

// sets returns the sets of all namespaces.
func (r *run) sets(ctx context.Context) ([]*members.Set, error) {
	return volumes.ListSets("", func(path string, list any) error { return r.first().get(ctx, path, list) })
}

// findUndecided returns the claims that lack their data and have a backup, while other members of their sets have
// newer data. An old copy has forgotten what it has acknowledged, so only the operator may put it beside those.
func findUndecided(sets []*members.Set, all []localVolume, present map[string]bool,
	fills map[string]volumebackup.Restore, backups []volumebackup.Backup) map[string]*members.Set {
	absent := map[string]bool{}
	for _, v := range all {
		absent[v.claim] = !present[v.Name]
	}
	undecided := map[string]*members.Set{}
	for _, v := range all {
		set, _ := members.Of(sets, v.owner.Namespace, v.owner.Name)
		b, saved := volumebackup.NewestOf(backups, &v.owner)
		requested := fills[v.Name].Volume != "" && !fills[v.Name].Done
		if set == nil || present[v.Name] || !saved || b.Dump || requested {
			continue
		}
		hasData := func(m *members.Member) bool {
			return !slices.ContainsFunc(m.Claims, func(claim string) bool { return absent[set.Namespace+"/"+claim] })
		}
		if slices.ContainsFunc(set.Members, hasData) {
			undecided[v.claim] = set
		}
	}
	return undecided
}

// planUndecided says which members will wait for the operator.
func planUndecided(undecided map[string]*members.Set) (p plan) {
	for _, claim := range slices.Sorted(maps.Keys(undecided)) {
		p.cost("claim %s gets no backup unasked, because other members of %s have newer data. "+
			"Its pod will wait until you choose between an empty volume and the backup", claim, undecided[claim])
	}
	return p
}

// apartWarnings names the sets whose members get backups of different instants.
func apartWarnings(sets []*members.Set, all []localVolume, present map[string]bool,
	backups []volumebackup.Backup) (warnings []string) {
	var chosen []volumebackup.Backup
	for _, v := range all {
		if b, saved := volumebackup.NewestOf(backups, &v.owner); saved && !b.Dump && !present[v.Name] {
			chosen = append(chosen, b)
		}
	}
	for _, set := range sets {
		if warning := volumes.ApartWarning(set, chosen); warning != "" {
			warnings = append(warnings, warning)
		}
	}
	return warnings
}
