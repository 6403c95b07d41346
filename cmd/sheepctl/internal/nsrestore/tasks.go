package nsrestore

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/podtask"
)

// Objects return without their status, so a task that was done looks new. The status cannot be restored
// instead: it is written in a second request, and an operator would begin its work before that.

// These are the usual signs of a task in the status of a custom object.
var (
	// endPhases are values of phaseFields, in lower case.
	endPhases = []string{
		"complete", "completed", "succeeded", "success", "successful", "finished", "done",
		"failed", "partiallyfailed", "aborted", "canceled", "cancelled",
	}
	phaseFields = []string{"phase", "state", "status", "result"}
	// endFields are set when a task ends. The last one is that of a VolumeSnapshot.
	endFields = []string{
		"completionTime", "completionTimestamp", "completedAt", "completed", "complete", "succeeded",
		"finishTime", "finishedAt", "finished", "endTime", "done", "readyToUse",
	}
	// taskConditions are types that only a task has, whether they are true yet or not.
	taskConditions = []string{"Complete", "Completed", "Succeeded", "Finished"}
)

// runsOnce reports whether the object would repeat its work, such as a migration, on the restored data.
func runsOnce(o *object) bool {
	switch {
	case o.resource == "jobs.batch":
		return !isUnstartedJob(o)
	case o.resource == "pods":
		var pod corev1.Pod
		err := runtime.DefaultUnstructuredConverter.FromUnstructured(o.Object, &pod)
		return err != nil || podtask.MayEnd(&pod.Spec)
	}
	return o.isCustom() && hasStatusOfTask(o)
}

// isUnstartedJob reports whether a Job is suspended, and none of its pods has ended.
func isUnstartedJob(job *object) bool {
	spec, _ := job.Object["spec"].(map[string]any) // a missing one suspends nothing
	ended := number(job.Unstructured, "status", "succeeded") + number(job.Unstructured, "status", "failed")
	return spec["suspend"] == true && ended == 0
}

func hasStatusOfTask(o *object) bool {
	status, _ := o.Object["status"].(map[string]any) // another type has no fields
	isEndPhase := func(field string) bool {
		return slices.Contains(endPhases, strings.ToLower(text(o.Unstructured, "status", field)))
	}
	isSet := func(field string) bool { return status[field] == true || text(o.Unstructured, "status", field) != "" }
	isTaskCondition := func(condition map[string]any) bool {
		kind, _ := condition["type"].(string) // another type matches none
		return slices.Contains(taskConditions, kind) || (kind == "Failed" && condition["status"] == "True")
	}
	return slices.ContainsFunc(phaseFields, isEndPhase) || slices.ContainsFunc(endFields, isSet) ||
		slices.ContainsFunc(items(o.Unstructured, "status", "conditions"), isTaskCondition)
}

// isTask is runsOnce, except for an object that owns a service: a database may have the phase Failed too.
func (s *Saved) isTask(o *object) bool {
	services := []string{"deployments.apps", "replicasets.apps", statefulSets, "daemonsets.apps", "cronjobs.batch"}
	isItsService := func(child *object) bool {
		return slices.Contains(services, child.resource) && child.isOwnedBy(o)
	}
	return runsOnce(o) && !slices.ContainsFunc(s.objects, isItsService)
}

// losesStatus reports whether an operator may need the status of an object. That of the Gateway API only
// describes the present state.
func losesStatus(o *object) bool {
	status, _ := o.Object["status"].(map[string]any) // another type has no fields
	return o.isCustom() && len(status) > 0 && o.gvr().Group != "gateway.networking.k8s.io"
}

// statusWarning is for the custom objects that are created, because no list of signs finds every task.
func statusWarning(created []*object) (warnings []string) {
	var kinds []string
	for _, o := range created {
		if losesStatus(o) && !slices.Contains(kinds, o.resource) {
			kinds = append(kinds, o.resource)
		}
	}
	if len(kinds) == 0 {
		return nil
	}
	return []string{"objects of these kinds return without their status, so their operators take them for new, " +
		"and may repeat work that was done: " + strings.Join(kinds, ", ")}
}
