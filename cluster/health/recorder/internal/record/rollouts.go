package record

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/cluster/health/findings"
	"github.com/shepherd-project/shepherd/cluster/health/history"
)

// Workload is a Deployment, a StatefulSet or a DaemonSet.
type Workload struct{ Resource, Namespace, Name, UID string }

// Revision is a pod template that a workload may have begun to roll out.
type Revision struct {
	Workload
	Number int64
	Images []string
	Start  time.Time
	// User has given the workload the template, at the time Given. Both are zero if that is unknown.
	User  string
	Given time.Time
	// Reused says that the template has had another number before.
	Reused bool
	// Unsure says that it counts only if an earlier revision is recorded.
	Unsure bool
	// Rejection says why its visitors have got it rolled back, or is "".
	Rejection string
}

// Progress is the state of a workload's rollout. It is zero while that goes on normally.
type Progress struct {
	Ended, Failed bool
	Detail        string
}

// Scanned returns the store's revision at the last call of FollowRollouts, or 0.
func (r *Record) Scanned() uint64 { return r.head.Scanned }

// FollowRollouts begins the rollouts of the revisions, and asks for the progress of all that last.
func (r *Record) FollowRollouts(now time.Time, scanned uint64, begun []Revision, progress func(Workload) Progress) {
	r.head.Scanned = scanned
	r.beginRollouts(begun)
	for uid, e := range r.lasting(history.Rollout) {
		p := progress(Workload{Resource: e.Resource, Namespace: e.Namespace, Name: e.Name, UID: uid})
		switch {
		case p.Ended:
			e.End = now
		case p.Failed && e.Status != findings.Failed:
			e.Status = findings.Failed
		default:
			continue
		}
		e.setProgress(p.Detail)
		r.save(e)
	}
}

// RejectRollouts gives the rollouts of the revisions their Rejection, even if they have been replaced already.
func (r *Record) RejectRollouts(rejected []Revision) {
	for _, revision := range rejected {
		for _, e := range r.events {
			if e.Kind == history.Rollout && e.Key == revision.UID && e.Revision == revision.Number && !e.Rejected {
				e.Rejected = true
				e.Status = findings.Failed
				e.Detail = "rolled back: " + revision.Rejection
				r.save(e)
			}
		}
	}
}

func (e *event) setProgress(detail string) {
	if !e.Rejected {
		e.Detail = detail
	}
}

func (r *Record) beginRollouts(begun []Revision) {
	if len(begun) == 0 {
		return
	}
	newest := map[string]*event{}
	for _, e := range r.events {
		if known := newest[e.Key]; e.Kind == history.Rollout && (known == nil || e.Revision > known.Revision) {
			newest[e.Key] = e
		}
	}
	slices.SortStableFunc(begun, func(a, b Revision) int { return cmp.Compare(a.Number, b.Number) })
	for _, revision := range begun {
		switch last := newest[revision.UID]; {
		case last == nil && revision.Unsure, last != nil && last.Revision >= revision.Number:
			continue
		case last != nil && last.End.IsZero():
			last.End = later(last.Start, revision.Start)
			last.setProgress(fmt.Sprintf("replaced by revision %d", revision.Number))
			if last.Status == findings.OK {
				last.Status = findings.Unknown // it was not seen to complete
			}
			r.save(last)
		}
		newest[revision.UID] = revision.event()
		r.save(newest[revision.UID])
	}
	r.trimEvents()
}

func (v Revision) event() *event {
	kind := strings.TrimSuffix(v.Resource, "s.apps")
	verb := "deploys"
	if v.Reused {
		verb = "goes back to"
	}
	return &event{Key: v.UID, Revision: v.Number, Event: history.Event{
		Kind: history.Rollout, Start: v.Start, Status: findings.OK, User: v.User,
		Subject: kind + "/" + v.Namespace + "/" + v.Name, Resource: v.Resource, Namespace: v.Namespace, Name: v.Name,
		Message: fmt.Sprintf("revision %d %s %s", v.Number, verb, strings.Join(v.Images, ", ")),
	}}
}
