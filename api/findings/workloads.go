package findings

import (
	"fmt"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/api/findings/internal/workload"
	"github.com/shepherd-project/shepherd/api/wire"
)

const workloadCheck = "workload"

func subjectOfWorkload(w *Workload) string { return subjectOf(w.Resource, w.Namespace, w.Name) }

func workloadKey(w *Workload) string { return workloadCheck + ":" + subjectOfWorkload(w) }

func judgeWorkloads(v *view) workload.Result {
	if v.missing(podInput) != nil {
		return workload.Judge(v.clusterTime(), nil, nil, nil, nil)
	}
	lost := map[string]bool{}
	for _, n := range v.downNodes {
		lost[n.object.Name] = n.hasLostPods()
	}
	return workload.Judge(v.clusterTime(), v.Controllers, v.Pods, v.Warnings, lost)
}

// checkWorkloads adds nothing for a cluster without workloads.
func checkWorkloads(v *view, out *results) {
	count := map[workload.Health]int{}
	for i := range v.workloads.Workloads {
		w := &v.workloads.Workloads[i]
		count[w.Health]++
		if w.Cause != nil {
			troubledWorkload(v, out, w)
		}
	}
	var forbidden []string
	var unread error
	for _, in := range slices.Concat(controllerInputs, inputs(eventInput)) {
		if err := v.missing(in); apierrors.IsForbidden(err) {
			forbidden = append(forbidden, in.Resource)
		} else if unread == nil {
			unread = err
		}
	}
	switch c := out.about("cluster"); {
	case len(forbidden) > 0:
		c.add(Unknown, "not checked: you may not list "+some(forbidden), mayNotRead)
	case unread != nil:
		c.unknown(unread)
	case !out.hasProblems() && len(v.workloads.Workloads) > 0:
		c.ok(fmt.Sprintf("%d healthy, %d still starting, %d idle",
			count[workload.Healthy], count[workload.Starting], count[workload.Idle]))
	}
}

func troubledWorkload(v *view, out *results, w *Workload) {
	text, detail := w.Cause.Detail, ""
	if workload.Quotes(w.Cause) {
		text, detail = firstClause(text)
	}
	c := out.aboutObject(w.Resource, w.Namespace, w.Name).because(detail)
	f := c.add(Warning, fmt.Sprintf("%s. %s: %s", w.Summary, w.Cause.Reason, text), w.Cause.Remedy)
	f.clue = w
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
	}
}
