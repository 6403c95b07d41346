package findings

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/health/findings/internal/workload"
)

const workloadCheck = "workload"

func subjectOfWorkload(w *Workload) string { return subjectOf(w.Resource, w.Namespace, w.Name) }

func workloadKey(w *Workload) string { return workloadCheck + ":" + subjectOfWorkload(w) }

func judgeWorkloads(v *view) workload.Result {
	if v.missing(podInput) != nil {
		return workload.Judge(v.clusterTime(), nil, nil, nil, workload.Nodes{})
	}
	nodes := workload.Nodes{Down: map[string]bool{}, Returned: make(map[string]time.Time, len(v.nodes))}
	for _, n := range v.nodes {
		if n.down {
			nodes.Down[n.object.Name] = n.hasLostPods()
		} else {
			nodes.Returned[n.object.Name] = n.ready.LastTransitionTime.Time
		}
	}
	return workload.Judge(v.clusterTime(), v.Controllers, v.Pods, v.Warnings, nodes)
}

// CrashLoops reports whether a container crashes again and again, as far as its status shows.
func CrashLoops(c *corev1.ContainerStatus, now time.Time) bool { return workload.CrashLoops(c, now) }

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
	for _, c := range v.Controllers {
		if w := v.workloads.Named(c); w != nil && w.Health != workload.Idle && workload.HoldsBackRelease(c) {
			pausedRelease(v, out, w)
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

func pausedRelease(v *view, out *results, w *Workload) {
	remedy := fmt.Sprintf("to roll the change out, run `sheepctl rollout resume deployment/%s -n %s`", w.Name, w.Namespace)
	f := out.aboutObject(w.Resource, w.Namespace, w.Name).variant("paused").
		add(Warning, "it is paused, so its latest change is not rolled out", remedy)
	f.Effect, f.onset = "all its pods still run the earlier release", &workload.Onset{}
	if change := v.lastChangeOf(w.Namespace, f.Subject); change != nil {
		f.onset.Began = change.Time
	}
}

func troubledWorkload(v *view, out *results, w *Workload) {
	text, detail := w.Cause.Detail, ""
	if w.Cause.Quotes {
		text, detail = firstClause(text)
	}
	c := out.aboutObject(w.Resource, w.Namespace, w.Name).because(detail)
	f := c.add(Warning, fmt.Sprintf("%s. %s: %s", w.Summary, w.Cause.Reason, text), w.Cause.Remedy)
	evidence := w.Cause.Evidence
	if evidence.Foreign {
		f.unquoted = w.Summary + ". " + w.Cause.Reason
	}
	f.clue, f.workload, f.onset = failingWorkload{w}, w, &evidence.Onset
	if evidence.Nature == workload.DeadWebhook { // no pod that it loses can be replaced
		f.Status = Failed
	}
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
	if evidence.Rejected != "" {
		f.Occurrence = evidence.Rejected
		if w.Ready >= w.Desired {
			f.Effect = f.Subject + " still runs its earlier release"
		}
	}
	if w.Cause.Pod != "" {
		pod := v.pod(w.Namespace, w.Cause.Pod)
		f.Occurrence = pod.Labels["pod-template-hash"] + pod.Labels["controller-revision-hash"] // its release
	}
}
