package nsrestore

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/cluster/health/history"
)

const (
	// sameRound is how far apart the backups of the objects and of a volume may be, and still count as one.
	sameRound = 10 * time.Minute
	// maxRollouts limits those that a plan lists.
	maxRollouts = 10
)

// ageNotes says which claims get data of another time than the objects have.
func (p *planner) ageNotes(steps []*step) (notes []string) {
	objects := p.saved.header.Created
	for _, s := range steps {
		var data string
		switch {
		case s.fills() && s.data.backup.Time.Sub(objects).Abs() > sameRound:
			data = "the data of " + stamp(s.data.backup.Time)
		case s.data != nil && s.data.retained != nil && p.saved.last == nil:
			data = "its last data"
		default:
			continue
		}
		notes = append(notes, fmt.Sprintf("%s gets %s, but the objects are of %s. "+
			"A password or a version that has changed in between will not match the data", s, data, stamp(objects)))
	}
	return notes
}

// ageDoubt is "" unless a deleted namespace gets a volume back that was in use after its objects were saved. Its last
// state is then missing, as after a full disk. A last state's own volumes may be released late, so their time says nothing.
func (p *planner) ageDoubt(s *step) string {
	if s.data == nil || s.data.retained == nil || p.now.objects[p.saved.namespace.key()] != nil {
		return ""
	}
	v, objects := s.data.retained, p.saved.header.Created
	if v.Status.Phase != corev1.VolumeReleased || v.Status.LastPhaseTransitionTime == nil {
		return ""
	}
	released := v.Status.LastPhaseTransitionTime.Time
	isOfAnotherClaim := v.Spec.ClaimRef != nil && v.Spec.ClaimRef.UID != "" && v.Spec.ClaimRef.UID != s.GetUID()
	isLater := p.saved.last == nil && released.Sub(objects) > sameRound
	if !isOfAnotherClaim && !isLater {
		return ""
	}
	return fmt.Sprintf("its volume was in use until %s, but no objects later than those of %s are left. "+
		"A password or a version that has changed in between will not match the data", stamp(released), stamp(objects))
}

// undoneRollouts lists the rollouts since the backup, of the workloads that the plan writes.
func (r *Restore) undoneRollouts(ctx context.Context) []string {
	isWritten := func(s *step) bool { return s.writes() && stageOf(s.object) == stageWorkloads }
	if r.saved.last != nil || !slices.ContainsFunc(r.steps, isWritten) {
		return nil
	}
	since := r.saved.header.Created
	const skew = time.Hour // of this machine's clock
	reach := min(max(0, time.Since(since))+skew, history.Retention)
	var report history.Report
	query := url.Values{"since": {reach.String()}, "namespace": {r.Namespace}}
	if err := r.get(ctx, history.Path, query, &report); err != nil {
		return []string{"the rollouts since the backup are unknown: " + err.Error()}
	}
	return describeRollouts(report.Events, since, r.steps)
}

func describeRollouts(events []history.Event, since time.Time, steps []*step) (notes []string) {
	for _, e := range events {
		undoes := func(s *step) bool {
			return s.writes() && s.resource == e.Resource && s.GetNamespace() == e.Namespace && s.GetName() == e.Name
		}
		if e.Kind == history.Rollout && e.Start.After(since) && slices.ContainsFunc(steps, undoes) {
			notes = append(notes, fmt.Sprintf("this undoes the rollout of %s at %s: %s", e.Subject, stamp(e.Start), e.Message))
		}
	}
	if more := len(notes) - maxRollouts; more > 0 {
		return append([]string{fmt.Sprintf("this undoes %d earlier rollout(s): see `sheepctl history`", more)}, notes[more:]...)
	}
	return notes
}
