package claimdata

import (
	"regexp"
	"slices"
	"strings"

	"github.com/shepherd-project/shepherd/api/volumemove"
)

const vanishedSuffix = ", which the latest restore has not seen"

// unseenChoice matches a choice that was out of sight when it was written, and finds its node.
var unseenChoice = regexp.MustCompile(
	`^(?:` + diskPrefix + `(\S+) lacks|local-volumes on node (\S+) |\S+ on node (\S+), which cannot be seen)`)

// Resume is for a claim that waits with the advice of an earlier restore. A restore that sees less must not end that
// wait. It goes on unless each disk and node that was missing is seen now, and recorded switches order the candidates.
func (e Evidence) Resume(l Location, advice string) Location {
	_, list, found := strings.Cut(advice, listPrefix)
	if !found {
		return l
	}
	list, _, _ = strings.Cut(list, backupPrefix)
	current := l.choices(Waiting{})
	for choice := range strings.SplitSeq(list, listSeparator) {
		choice = strings.TrimSuffix(choice, vanishedSuffix)
		isNamed := func(d volumemove.Directory) bool {
			return !d.Erased && strings.HasPrefix(nameOf(choice)+" ", d.Place.String()+" ")
		}
		isListed := slices.ContainsFunc(current, func(other string) bool { return nameOf(other) == nameOf(choice) })
		if fork := slices.IndexFunc(l.Unused, isNamed); fork >= 0 {
			l.add(l.Unused[fork])
			l.Unused = slices.Delete(slices.Clone(l.Unused), fork, fork+1)
		} else if !isListed && !slices.ContainsFunc(e.Directories, isNamed) && !e.hasComeIntoSight(choice) {
			l.Vanished = append(l.Vanished, choice+vanishedSuffix)
		}
	}
	if l.Newest != nil && l.Waits() {
		l.Candidates = slices.Insert(l.Candidates, 0, *l.Newest)
		l.Newest, l.Contested = nil, true
	}
	return l
}

// nameOf returns the place of a choice, without its facts and commands.
func nameOf(choice string) string {
	name, _, _ := strings.Cut(choice, " (")
	name, _, _ = strings.Cut(name, ",")
	return name
}

func (e Evidence) hasComeIntoSight(choice string) bool {
	match := unseenChoice.FindStringSubmatch(choice)
	if match == nil {
		return false
	}
	node := strings.Join(match[1:], "")
	return e.Unseen == nil || !e.Unseen(node)
}
