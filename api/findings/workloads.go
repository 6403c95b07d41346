package findings

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/api/findings/internal/workload"
	"github.com/shepherd-project/shepherd/api/wire"
)

const workloadCheck = "workload"

// workloadResources are what the check needs besides pods.
var workloadResources = func() (resources []string) {
	for _, kind := range ControllerKinds() {
		resources = append(resources, kind.Resource)
	}
	return append(resources, "events")
}()

func subjectOfWorkload(w *Workload) string { return subjectOf(w.Resource, w.Namespace, w.Name) }

// allWorkloads adds nothing for a cluster without workloads.
func (v *verdict) allWorkloads() {
	lost := map[string]bool{}
	for _, n := range v.downNodes { // the pods of a node that is only silent may well run
		lost[n.object.Name] = wire.VerdictOf(n.object) != wire.Reachable || n.ready.Status == corev1.ConditionUnknown
	}
	if v.lacks([]string{"pods"}, workloadCheck) {
		v.workloads = workload.Judge(v.clusterTime(), nil, nil, nil, nil)
		return
	}
	v.workloads = workload.Judge(v.clusterTime(), v.Controllers, v.Pods, v.Warnings, lost)
	count := map[workload.Health]int{}
	troubled := map[*Workload]*Finding{}
	for i := range v.workloads.Workloads {
		w := &v.workloads.Workloads[i]
		count[w.Health]++
		if w.Cause != nil {
			troubled[w] = v.troubledWorkload(w)
			v.noteCasualty(w, troubled[w])
		}
	}
	for w, f := range troubled {
		v.traceDependent(w, f)
	}
	forbidden := slices.DeleteFunc(slices.Clone(workloadResources), func(r string) bool { return !apierrors.IsForbidden(v.Missing[r]) })
	switch c := v.check(workloadCheck, "cluster"); {
	case len(forbidden) > 0:
		c.add(Unknown, "not checked: you may not list "+some(forbidden), "run doctor again with the ClusterRole view, or as an administrator")
	case v.lacks(workloadResources, workloadCheck):
	case len(troubled) == 0 && len(v.workloads.Workloads) > 0:
		c.ok(fmt.Sprintf("%d healthy, %d still starting, %d idle", count[workload.Healthy], count[workload.Starting], count[workload.Idle]))
	}
}

func (v *verdict) troubledWorkload(w *Workload) *Finding {
	text, detail := w.Cause.Detail, ""
	if workload.Quotes(w.Cause) {
		text, detail = firstClause(text)
	}
	c := v.checkObject(workloadCheck, w.Resource, w.Namespace, w.Name).because(detail)
	f := c.add(Warning, fmt.Sprintf("%s. %s: %s", w.Summary, w.Cause.Reason, text), w.Cause.Remedy)
	switch w.Health {
	case workload.Down:
		f.Status, f.Rank, f.Effect = Failed, rankDown, f.Subject+" is down"
	case workload.Failed:
		f.Effect = f.Subject + " has not done its work"
	default:
		f.Effect = f.Subject + " does not have the pods that it asks for"
		if w.Ready >= w.Desired && w.Cause.Pod != "" && wire.PodReady(v.pod(w.Namespace, w.Cause.Pod)) {
			f.Effect = f.Subject + " drops its requests and its work at each restart"
		}
	}
	if w.Cause.Pod != "" {
		pod := v.pod(w.Namespace, w.Cause.Pod)
		f.Occurrence = pod.Labels["pod-template-hash"] + pod.Labels["controller-revision-hash"] // its release
		v.traceWorkload(f, pod)
	}
	return f
}

// traceWorkload looks for the machine or the claim behind the pod's problem.
func (v *verdict) traceWorkload(f *Finding, pod *corev1.Pod) {
	if pod.Status.Phase == corev1.PodFailed {
		return
	}
	f.CausedBy = v.downKey(pod.Spec.NodeName)
	waits := pod.Spec.NodeName == ""
	for _, claim := range claimsOf(pod) {
		node := v.nodesOfClaims()[claim]
		key := claimCheck + ":" + subjectOf(claimResource, claim.Namespace, claim.Name)
		switch {
		case waits && outlives(claim, pod) && v.mayRestore(claim):
			f.Remedy = fmt.Sprintf("if its claim was deleted by mistake, run `sheepctl backup restore-volume %s`. "+
				"Otherwise create the claim, which starts empty", claim)
			return
		case v.unavailableKey(claim) != "":
			f.CausedBy, f.Remedy = v.unavailableKey(claim), "make the volume of its claim "+claim.Name+" available"
			return
		case v.downKey(node) != "" && !outlives(claim, pod):
			f.CausedBy = v.downKey(node) // but its successor needs nothing from that node
		case v.downKey(node) != "":
			f.CausedBy = v.downKey(node)
			f.Effect += fmt.Sprintf(" until node %s returns, which has the local volume of its claim %s", node, claim.Name)
			f.Remedy = fmt.Sprintf("bring node %s back: the data is only there. If it is permanently lost, restore the claim from a backup", node)
			return
		case v.blockedVolume(claim) != nil:
			f.CausedBy = key
			f.Remedy = "give its claim " + claim.Name + " its data back"
			return
		case node == "" && waits && f.CausedBy == "" && v.isPending(claim) && v.byKey[key] != nil: // else it waits for the pod
			f.CausedBy = key
		}
	}
	if waits && f.CausedBy == "" {
		v.traceWaiting(f, pod)
	}
	if waits && f.CausedBy == "" && wasRefused(pod) {
		v.traceLocalClaim(f, pod)
	}
}
