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

// recentRollout is how long after the end of a rollout its template is the suspect of a problem.
const recentRollout = time.Hour

// revisions is what a Deployment and its ReplicaSets show of its rollouts.
type revisions struct {
	current, good  revision
	rolling        bool
	rolledOut      time.Time
	neverAvailable bool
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
	}
	if annotations[wire.AnnotationLastGood] != "" {
		r.good = revision{number, set.Metadata.UID}
	}
}

// wayBack is the sentence to add to a Deployment's remedy if a rollout may be at fault, or "". It never offers
// rollout undo without a revision, because the previous release may be a bad one too.
func (s *survey) wayBack(t *tally) string {
	// Once a rollout is complete, its pods have been scheduled and started. Only the program can still be at fault.
	programFails := t.Cause.Pod != "" && (t.symptom.stage == crashing || t.symptom.stage == probing)
	recent := t.rolling || (programFails && s.now.Sub(t.rolledOut) < recentRollout)
	if t.current.number < 2 || t.good == t.current || !recent {
		return ""
	}
	if y := t.symptom; t.Cause.Pod != "" && (y.outdated || y.stage == onLostNode || y.stage == terminating) {
		return ""
	}
	return t.undoAdvice()
}

// WayBack is the sentence to add to the remedy for a pod that is ready and fails its requests, or "".
func (r Result) WayBack(p *corev1.Pod) string {
	t := r.survey.owner(p.Namespace, p.OwnerReferences)
	if t == nil || t.current.number < 2 || ownerOf(p.OwnerReferences) != t.current.uid {
		return ""
	}
	if !t.rolling && r.survey.now.Sub(t.rolledOut) >= recentRollout {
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
