package journal

import (
	"github.com/shepherd-project/shepherd/api/wire/access"
	"github.com/shepherd-project/shepherd/cluster/health/findings"
	"github.com/shepherd-project/shepherd/cluster/health/internal/movedtags"
	"github.com/shepherd-project/shepherd/fsm"
)

// addMovedTags appends a change for each imported tag that an event has moved. An administrator's tag is on the page
// for all namespaces.
func (j *Journal) addMovedTags(added map[string][]findings.Lead, removed map[string]bool, e fsm.Event) error {
	namespace, has := movedtags.HasTags(e.Object.Key)
	if !has || e.Deleted || removed[namespace] {
		return nil
	}
	at, known := j.store.TimeAt(e.Revision)
	if !known {
		return nil
	}
	moves, err := movedtags.Between(e.Prev, e.Object)
	for _, move := range moves {
		added[namespace] = append(added[namespace], findings.Lead{
			Subject: findings.ImageSubject(move.Image), Resource: pods, Namespace: namespace, Time: at,
			Action: findings.Edited, Fields: []string{"digest"}, By: access.ShortName(move.User), Revision: e.Revision,
		})
	}
	return err
}
