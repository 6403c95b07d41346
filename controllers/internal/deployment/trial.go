package deployment

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/ingress/trial"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
)

// With automatic rollback, the first new pod behind a site has a trial beside the old ones. Package trial has the
// comparison. Only its start and its verdict are stored, as a trial.Record on the new ReplicaSet.

// trialOf returns the zero value if the ReplicaSet's revision has had no trial.
func trialOf(set *appsv1.ReplicaSet) trial.Record {
	r := trial.RecordOf(set.Annotations, revisionOf(set))
	if r.State == trial.Running && replicas(set) > 1 { // its rollout has gone on, as under a leader of v0.11.0
		r.State = trial.Over
	}
	return r
}

// isUntried reports whether a ReplicaSet has begun a trial, and has not passed it.
func isUntried(set *appsv1.ReplicaSet) bool {
	state := trialOf(set).State
	return state == trial.Running || state == trial.Failed
}

// proofAgainst describes why a ReplicaSet has failed its comparison, or is "". The ReplicaSet may be nil.
func proofAgainst(set *appsv1.ReplicaSet) string {
	if set == nil {
		return ""
	}
	return trialOf(set).Rejection()
}

func (ro *rollout) onTrial() bool {
	return ro.newSet != nil && trialOf(ro.newSet).State == trial.Running
}

func (ro *rollout) setTrial(set *appsv1.ReplicaSet, r trial.Record) {
	r.Revision = revisionOf(set)
	text, err := json.Marshal(r)
	if err != nil {
		ro.plan.AddProblem(plan.ObjectError(ro.current, err))
		return
	}
	metav1.SetMetaDataAnnotation(&set.ObjectMeta, trial.Annotation, string(text))
	if _, exists := ro.stored[set.UID]; exists {
		ro.counted[set.UID] = ro.countSet(set)
	}
}

func (ro *rollout) noteTrial(reason, message string) {
	ro.trialEvents = append(ro.trialEvents, plan.Event{Source: "deployment-controller", Reason: reason, Message: message})
}

// beginTrial takes a ReplicaSet that has just got its revision. It reports whether that has a trial.
func (ro *rollout) beginTrial(set *appsv1.ReplicaSet) bool {
	if !ro.rollsBack() || ro.findAudience() == nil {
		return false
	}
	ro.setTrial(set, trial.Record{State: trial.Running})
	ro.noteTrial("TrialStarted", fmt.Sprintf(
		"One pod of revision %d serves beside the old ones for up to 30 s, while the ingress proxies compare them", revisionOf(set)))
	return true
}

// endTrial lets the rollout go on, if it is on trial.
func (ro *rollout) endTrial(why string) {
	if ro.onTrial() {
		ro.setTrial(ro.newSet, trial.Record{State: trial.Over})
		ro.noteTrial("TrialEnded", fmt.Sprintf("The rollout of revision %d goes on: %s", revisionOf(ro.newSet), why))
		ro.tried = nil
	}
}

// judge takes the new pods. It ends a trial that they have passed, and returns a proof against them, or nil.
//
// A pod that keeps crashing or refusing connections never passes, and the progress deadline decides.
func (ro *rollout) judge(pods []*corev1.Pod, e trial.Evidence) *trial.Proof {
	var serving time.Duration
	accepting, unseen := false, false
	for _, pod := range pods {
		switch {
		case !podutil.Ready(pod):
			continue
		case hasIP(pod, e.Accepting):
			accepting = true
			serving = max(serving, min(e.Serving, ro.readyFor(pod)))
		case !e.Awaited && ro.readyFor(pod) >= maxListenTime:
			unseen = unseen || !hasIP(pod, e.Refusing)
			continue
		}
		if ro.onTrial() {
			ro.tried = append(ro.tried, pod)
		}
	}
	verdict := trial.Judge(e.Counts, serving)
	switch {
	case verdict.Proof != nil && len(pods) > 0: // otherwise their node is lost, which may be the cause
		return verdict.Proof
	case e.Incomplete: // the proxy that the visitors use may be the one that is missing
	case verdict.Passed != "" && accepting:
		ro.endTrial(verdict.Passed)
	case unseen:
		ro.endTrial("no ingress proxy has the new pod in its routes")
	}
	return nil
}

// failTrial records the proof, and returns the ReplicaSet whose pods still serve.
func (ro *rollout) failTrial(proof *trial.Proof) *appsv1.ReplicaSet {
	serving := ro.findAudience().main // only pods with an audience are judged
	ro.setTrial(ro.newSet, trial.Record{State: trial.Failed, Proof: proof, Against: revisionOf(serving)})
	ro.tried = nil
	return serving
}

// stopUntried ends the single pod of a trial that has failed or was replaced, whatever the rollout's limits say.
// It stays only if no other pod is available.
func (ro *rollout) stopUntried() {
	others := slices.DeleteFunc(ro.all(), isUntried)
	for _, set := range ro.old() {
		if replicas(set) == 1 && isUntried(set) && total(others, ro.available) > 0 {
			ro.setReplicas(set, 0)
		}
	}
}

// lacksCapacity reports whether the trial's pod cannot be created or scheduled. It may need the place of an old pod,
// so maxUnavailable applies then.
func (ro *rollout) lacksCapacity() bool {
	denied := slices.ContainsFunc(ro.newSet.Status.Conditions, func(c appsv1.ReplicaSetCondition) bool {
		return c.Type == appsv1.ReplicaSetReplicaFailure
	})
	return denied || slices.ContainsFunc(ro.podsOf.By(ro.newSet), func(pod *corev1.Pod) bool {
		c := podutil.Condition(pod, corev1.PodScheduled)
		return podutil.Active(pod) && c != nil && c.Status == corev1.ConditionFalse
	})
}

// scaleAroundTrial gives a change of the Deployment's size to the largest old ReplicaSet. It reports whether it has.
func (ro *rollout) scaleAroundTrial() bool {
	if !ro.onTrial() {
		return false
	}
	ro.stopUntried()
	sized := slices.DeleteFunc(ro.old(), func(set *appsv1.ReplicaSet) bool { return replicas(set) == 0 })
	if len(sized) == 0 {
		return false
	}
	largest := slices.MaxFunc(sized, func(a, b *appsv1.ReplicaSet) int { return cmp.Compare(replicas(a), replicas(b)) })
	ro.setReplicas(largest, replicas(largest)+ro.desired()-total(sized, replicas))
	for _, set := range append(sized, ro.newSet) {
		ro.annotateSize(set)
	}
	return true
}
