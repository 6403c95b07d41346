package workload

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/wire"
)

const (
	// recentRollout is how long after the end of a rollout its template is the suspect of a problem.
	recentRollout = time.Hour
	// handoverTime is how long after the end of a rollout a success may still be one of the earlier pods.
	handoverTime = 5 * time.Second
)

// revisions is what a Deployment and its ReplicaSets show of its rollouts.
type revisions struct {
	current, previous, good revision
	goodWeight              int
	rolling                 bool
	// rolledOut is when the rollout of the current revision last made progress.
	rolledOut      time.Time
	neverAvailable bool
}

// revision is a ReplicaSet.
type revision struct {
	number   int
	uid      types.UID
	created  time.Time
	template *template
}

func (r *revisions) addReplicaSet(set *Controller) {
	annotations := set.Metadata.Annotations
	number, err := strconv.Atoi(annotations["deployment.kubernetes.io/revision"])
	if err != nil { // it was adopted, and rollout undo cannot name it
		return
	}
	added := revision{number, set.Metadata.UID, set.Metadata.CreationTimestamp, &set.Spec.Template}
	if number > r.current.number {
		r.current, r.previous = added, r.current
	} else if number > r.previous.number {
		r.previous = added
	}
	if weight := weightOf(annotations); weight > r.goodWeight {
		r.good, r.goodWeight = added, weight
	}
}

// weightOf ranks the ReplicaSets that are marked as good. It is zero for the others.
func weightOf(annotations map[string]string) int {
	switch mark := annotations[wire.AnnotationLastGood]; {
	case mark == "":
		return 0
	case annotations[wire.AnnotationFailedTemplate] != "": // its pods stand in for a failed template
		return 3
	case mark == "replaced":
		return 2
	}
	return 1 // it may be the current revision, which has become available and still fails its visitors
}

// hasRelease is false for a first revision, and for a restart, whose undo would start the same pods again.
func (r *revisions) hasRelease() bool {
	earlier := cmp.Or(r.good, r.previous)
	return r.current.number >= 2 && (earlier.template == nil || !r.current.template.restarts(earlier.template))
}

const rolledBack = "Release rolled back"

// rollbackCause is for a Deployment whose new pods have failed the comparison with the old ones.
func (t *tally) rollbackCause() *Cause {
	remedy := readOutput(t.Namespace, "deployment/"+t.Name) + ", and release a corrected build"
	return &Cause{Reason: rolledBack, Detail: t.proof, Remedy: remedy, Evidence: Evidence{Rejected: string(t.current.uid)}}
}

// programFails reports whether the cause is a program that runs, and then crashes or is not ready.
func (t *tally) programFails() bool {
	return t.Cause.Pod != "" && (t.symptom.stage == crashing || t.symptom.stage == probing)
}

// wayBack is the sentence to add to a Deployment's remedy if a rollout may be at fault, or "". It never offers
// rollout undo without a revision, because the previous release may be a bad one too.
func (s *survey) wayBack(t *tally) string {
	// Once a rollout is complete, its pods have been scheduled and started. Only the program can still be at fault,
	// unless it has worked for a while since.
	suspect := t.rolling
	if !suspect && t.programFails() {
		worked := t.symptom.wellUntil.Sub(later(t.symptom.created, t.rolledOut)) > startGrace
		suspect = !worked && s.now.Sub(t.rolledOut) < recentRollout
	}
	if !t.hasRelease() || t.good == t.current || !suspect {
		return ""
	}
	if y := t.symptom; t.Cause.Pod != "" && (y.outdated || y.stage == onLostNode || y.stage == terminating) {
		return ""
	}
	return t.undoAdvice()
}

// WayBack is the sentence to add to the remedy for a pod that is ready and fails its requests. It is "" unless
// the errors began with the pod's release. othersWork says that other pods of the Service have none.
func (r Result) WayBack(p *corev1.Pod, e Onset, othersWork bool) string {
	t := r.survey.owner(p.Namespace, p.OwnerReferences)
	if t == nil || !t.hasRelease() || ownerOf(p.OwnerReferences) != t.current.uid {
		return ""
	}
	if e.Began.IsZero() || e.Began.Before(t.current.created.Add(-statusDelay)) {
		return ""
	}
	if t.rolling { // the earlier pods still have successes, so the pod's own start counts
		if e.Began.Sub(conditionOf(p, corev1.PodReady).LastTransitionTime.Time) > startGrace {
			return ""
		}
		return t.undoAdvice()
	}
	hasWorked := othersWork || e.Worked.Sub(t.rolledOut) > handoverTime
	if hasWorked || r.survey.now.Sub(t.rolledOut) >= recentRollout {
		return ""
	}
	return t.undoAdvice()
}

// PreviousRelease returns when a Deployment got the revision before its current one, or else when it was created.
func (r Result) PreviousRelease(w *Workload) time.Time {
	if t := r.tallyOf(w); t != nil {
		return later(t.created, t.previous.created)
	}
	return time.Time{}
}

func (t *tally) undoAdvice() string {
	name := "deployment/" + t.Name
	goodFails := slices.ContainsFunc(t.symptoms, func(y *symptom) bool { return y.owner == t.good.uid && y.stage >= crashing })
	if t.good.number == 0 || t.good == t.current || goodFails {
		return ". No earlier revision is known to work; `" + command("rollout history", t.Namespace, name) + "` lists them"
	}
	undo := fmt.Sprintf("`%s --to-revision=%d`", command("rollout undo", t.Namespace, name), t.good.number)
	if t.object.Spec.Paused {
		undo = "`" + command("rollout resume", t.Namespace, name) + "` and " + undo
	}
	return ". To go back to the last revision whose pods were ready and stable, run " + undo
}
