package workload

import (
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
	current, good revision
	rolling       bool
	// released is when the current revision was made, and rolledOut when its rollout last made progress.
	released, rolledOut time.Time
	neverAvailable      bool
}

// revision is a ReplicaSet.
type revision struct {
	number int
	uid    types.UID
}

func (r *revisions) addReplicaSet(set *Controller) {
	annotations := set.details.Metadata.Annotations
	number, err := strconv.Atoi(annotations["deployment.kubernetes.io/revision"])
	if err != nil { // it was adopted, and rollout undo cannot name it
		return
	}
	if number > r.current.number {
		r.current = revision{number, set.Metadata.UID}
		r.released = set.Metadata.CreationTimestamp
	}
	if annotations[wire.AnnotationLastGood] != "" {
		r.good = revision{number, set.Metadata.UID}
	}
}

// programFails reports whether the cause is a program that runs, and then crashes or is not ready.
func (t *tally) programFails() bool {
	return t.Cause.Pod != "" && (t.symptom.stage == crashing || t.symptom.stage == probing)
}

// suspectRelease completes a cause with what may be behind it: a rollout, or another workload.
func (s *survey) suspectRelease(t *tally) {
	c, y := t.Cause, t.symptom
	c.undo = s.wayBack(t)
	c.Remedy += c.undo
	c.mayDepend = t.programFails() && !t.rolling && !y.oom && !y.stopped
	if c.mayDepend && y.stage == probing {
		c.failingSince = y.wellUntil
	}
}

// MayDepend reports whether the loss of another workload could be behind a cause. since is when the problem
// began, or zero.
func MayDepend(c *Cause) (since time.Time, may bool) { return c.failingSince, c.mayDepend }

// Undo returns the end of a cause's remedy that is about a rollout, or "".
func Undo(c *Cause) string { return c.undo }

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
	if t.current.number < 2 || t.good == t.current || !suspect {
		return ""
	}
	if y := t.symptom; t.Cause.Pod != "" && (y.outdated || y.stage == onLostNode || y.stage == terminating) {
		return ""
	}
	return t.undoAdvice()
}

// Errors are those of the requests to a pod.
type Errors struct {
	// Began is the time of the first one, and Worked that of the last success before it. Both may be zero.
	Began, Worked time.Time
	// OthersWork says that other pods of the Service have none.
	OthersWork bool
}

// WayBack is the sentence to add to the remedy for a pod that is ready and fails its requests. It is "" unless
// the errors began with the pod's release.
func (r Result) WayBack(p *corev1.Pod, e Errors) string {
	t := r.survey.owner(p.Namespace, p.OwnerReferences)
	if t == nil || t.current.number < 2 || ownerOf(p.OwnerReferences) != t.current.uid {
		return ""
	}
	if e.Began.IsZero() || e.Began.Before(t.released.Add(-statusDelay)) {
		return ""
	}
	if t.rolling { // the earlier pods still have successes, so the pod's own start counts
		if e.Began.Sub(conditionOf(p, corev1.PodReady).LastTransitionTime.Time) > startGrace {
			return ""
		}
		return t.undoAdvice()
	}
	hasWorked := e.OthersWork || e.Worked.Sub(t.rolledOut) > handoverTime
	if hasWorked || r.survey.now.Sub(t.rolledOut) >= recentRollout {
		return ""
	}
	return t.undoAdvice()
}

func (t *tally) undoAdvice() string {
	name := "deployment/" + t.Name
	goodFails := slices.ContainsFunc(t.symptoms, func(y *symptom) bool { return y.owner == t.good.uid && y.stage >= crashing })
	if t.good.number == 0 || t.good == t.current || goodFails {
		return ". No earlier revision is known to work; `" + command("rollout history", t.Namespace, name) + "` lists them"
	}
	undo := fmt.Sprintf("`%s --to-revision=%d`", command("rollout undo", t.Namespace, name), t.good.number)
	if t.details.Spec.Paused {
		undo = "`" + command("rollout resume", t.Namespace, name) + "` and " + undo
	}
	return ". To go back to the last revision whose pods were ready and stable, run " + undo
}
