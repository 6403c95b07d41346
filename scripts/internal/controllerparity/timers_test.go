package controllerparity

import (
	"net/http"
	"slices"
	"strings"
	"time"
)

// patience returns how long after the last change one of Kubernetes' timers may still act. No metric shows those.
func patience(objects []object) (wait time.Duration) {
	nodes := map[string]bool{"": true}
	for _, node := range ofKind(objects, "Node") {
		nodes[node.name()] = true
	}
	for _, o := range objects {
		switch o.kind() {
		case "HorizontalPodAutoscaler":
			wait = max(wait, syncPeriod+time.Second)
		case "PersistentVolumeClaim":
			if o.text("status.phase") != "Bound" && o.text("spec.storageClassName") != provisionedClass {
				wait = max(wait, syncPeriod+time.Second)
			}
		case "Namespace":
			if o.deleting() {
				wait = max(wait, 7*time.Second)
			}
		case "Job":
			wait = max(wait, jobBackoff(o))
		case "Pod":
			wait = max(wait, podPatience(o, nodes[o.text("spec.nodeName")]))
		}
	}
	return wait
}

func podPatience(pod object, hasNode bool) time.Duration {
	switch {
	case !hasNode && !(pod.deleting() && pod.finished()):
		return 90 * time.Second // the pod collector looks every 20 s, and waits 40 s for the node's return
	case pod.deleting() && pod.text("spec.nodeName") == "" && !pod.finished():
		return 25 * time.Second // it also fails the pods that were deleted before they were scheduled
	case pod.finished() && !pod.deleting() && pod.label("controller-revision-hash") != "":
		if len(pod.list("metadata.ownerReferences")) > 0 {
			return 10 * time.Second // a DaemonSet backs off from 1 s on
		}
	}
	return 0
}

// jobBackoff returns how long a Job that lacks pods may wait before it replaces a deleted one.
func jobBackoff(job object) time.Duration {
	wanted := job.number("spec.parallelism")
	if job.get("spec.completions") != nil {
		wanted = min(wanted, job.number("spec.completions")-job.number("status.succeeded"))
	}
	failed := job.number("status.failed")
	ended := job.condition("FailureTarget") != nil || job.condition("SuccessCriteriaMet") != nil
	if ended || job.deleting() || job.get("spec.suspend") == true || failed == 0 || job.number("status.active") >= wanted {
		return 0
	}
	return 10*time.Second<<min(failed-1, 4) + 2*time.Second
}

// overlooked has the steps that a controller of Kubernetes notices only at the next change of its object.
var overlooked = map[string]string{
	"patch Node":                "DaemonSet",                         // a NoSchedule taint
	"report Pod":                "Service",                           // the end of a pod that was not ready
	"delete ControllerRevision": "StatefulSet",                       // it does not watch them
	"delete ResourceQuota":      "StatefulSet DaemonSet Job CronJob", // they retry with a backoff
}

// mayRetry returns the objects whose controllers may have failed, and would wait for minutes before they try again.
func mayRetry(objects []object, overlookedBy string) (retrying []object) {
	for _, o := range objects {
		if slices.Contains(strings.Fields(overlookedBy), o.kind()) {
			retrying = append(retrying, o)
			continue
		}
		switch o.kind() {
		case "Namespace":
			if o.deleting() {
				retrying = append(retrying, o)
			}
		case "PodDisruptionBudget": // it misses that a pod loses its label, or that an owner is scaled
			retrying = append(retrying, o)
		case "ReplicaSet", "StatefulSet", "DaemonSet", "Job", "CronJob":
			if len(ofKind(objects, "ResourceQuota")) > 0 || o.condition("ReplicaFailure") != nil || lacksPods(o) {
				retrying = append(retrying, o)
			}
		}
	}
	return retrying
}

// lacksPods finds a StatefulSet that may wait for a name or a claim to become free.
func lacksPods(o object) bool {
	return o.kind() == "StatefulSet" && o.number("status.replicas") < o.number("spec.replicas") &&
		o.number("status.readyReplicas") == o.number("status.replicas")
}

const nudgeAnnotation = "example.com/nudged"

// nudge makes Kubernetes' controllers retry at once.
func (r *run) nudge(objects []object) error {
	patch := object{"metadata": object{"annotations": object{nudgeAnnotation: time.Now().String()}}}
	for _, o := range objects {
		if err := r.send("MERGE", r.pathOf(o), patch); err != nil && !hasCode(err, http.StatusNotFound) {
			return err
		}
	}
	return nil
}
