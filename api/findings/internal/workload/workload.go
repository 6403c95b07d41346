// Package workload judges the health of workloads, and finds the cause where pods are missing or
// not ready. It is pure.
package workload

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// Health is the state of a workload.
type Health string

// The states, from the worst to the best.
const (
	Down     Health = "Down"     // it should have pods, and none is ready
	Degraded Health = "Degraded" // some pods are missing or not ready, or its rollout is stuck
	Failed   Health = "Failed"   // a Job or a single pod has ended with an error, or a CronJob misses its runs
	Starting Health = "Starting" // pods are not ready yet, and nothing shows a problem
	Healthy  Health = "Healthy"
	Idle     Health = "Idle" // it needs no pods now
)

// Workload is a controller of pods, or a pod that has no known controller.
type Workload struct {
	Kind string `json:"kind"`
	// Resource is RESOURCE or RESOURCE.GROUP, as kubectl takes it.
	Resource  string `json:"resource"`
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
	Ready     int    `json:"ready"`
	Desired   int    `json:"desired"`
	// Missing is how many of the desired pods do not exist.
	Missing int    `json:"missing,omitempty"`
	Health  Health `json:"health"`
	// Summary says in a few words what Health means here, such as "0 of 2 pods are ready".
	Summary string `json:"summary"`
	// Cause is set if the workload is Down, Degraded or Failed.
	Cause *Cause `json:"cause,omitempty"`
}

// Cause is why a workload is not healthy.
type Cause struct {
	// Reason is a short label, such as "Image pull fails".
	Reason string `json:"reason"`
	Detail string `json:"detail"`
	// Remedy has commands between backquotes.
	Remedy string `json:"remedy"`
	// Pod names a pod that shows the problem, if there is one.
	Pod string `json:"pod,omitempty"`

	// quotes says that Detail may have the error of another program after its first clause.
	quotes bool
	// undo is the end of Remedy that is about a rollout.
	undo string
	// mayDepend says that a program fails which may need another workload. failingSince is zero if it is not known.
	mayDepend    bool
	failingSince time.Time
}

// Quotes reports whether only the first clause of a cause's Detail is written for people.
func Quotes(c *Cause) bool { return c.quotes }

// Controller has the fields of all kinds of controllers that say what they want, and why they fail.
type Controller struct {
	Kind     string
	Metadata metadata
	Spec     struct {
		Replicas int
		Suspend  bool
		Template struct {
			Metadata struct{ Labels map[string]string }
		}
	}
	Status struct {
		DesiredNumberScheduled int
		Conditions             []condition
	}
	details details
}

// metadata leaves out labels, annotations and managed fields, which are most of an object.
type metadata struct {
	Name, Namespace   string
	UID               types.UID
	CreationTimestamp time.Time
	DeletionTimestamp time.Time
	OwnerReferences   []metav1.OwnerReference
}

type condition struct {
	Type, Status, Reason, Message string
	LastUpdateTime                time.Time
	LastTransitionTime            time.Time
}

// ownerOf returns the UID of an object's controller, or "".
func ownerOf(references []metav1.OwnerReference) types.UID {
	for _, r := range references {
		if r.Controller != nil && *r.Controller {
			return r.UID
		}
	}
	return ""
}

var resources = map[string]string{
	"Deployment": "deployments.apps", "StatefulSet": "statefulsets.apps", "DaemonSet": "daemonsets.apps", "ReplicaSet": "replicasets.apps",
	"ReplicationController": "replicationcontrollers", "CronJob": "cronjobs.batch", "Job": "jobs.batch", "Pod": "pods",
}

// ResourceOf returns the resource of a kind of workload, as kubectl takes it, or "".
func ResourceOf(kind string) string { return resources[kind] }

// Result is the judgement of all workloads.
type Result struct {
	// Workloads has the worst first. Single pods are listed only if they have a Cause.
	Workloads []Workload
	survey    *survey
}

// Judge takes the warning events, and the names of the nodes that are down.
func Judge(now time.Time, controllers []*Controller, pods []*corev1.Pod, events []*corev1.Event, down map[string]bool) Result {
	s := &survey{now: now, byUID: make(map[types.UID]*tally, len(controllers)), single: map[types.UID]*tally{}, unreachable: down, warnings: map[string]warnings{}}
	s.accounts = map[types.UID]string{}
	for _, owned := range []bool{false, true} { // owners come before what they own
		for _, c := range controllers {
			if (c.Kind == "ReplicaSet" || c.Kind == "Job") == owned {
				s.addController(c)
			}
		}
	}
	s.unalive = livenessFailures(events)
	for _, p := range pods {
		s.addPod(p)
	}
	for _, t := range s.all {
		s.chooseSymptom(t)
	}
	s.wantEvents()
	for _, e := range events {
		s.addEvent(e)
	}
	return Result{s.judge(), s}
}

// Named returns the workload of a controller, or nil.
func (r Result) Named(c *Controller) *Workload {
	if t := r.survey.byUID[c.Metadata.UID]; t != nil {
		return &t.Workload
	}
	return nil
}

// Released returns when the workload of a pod got its latest revision, or else when the pod was created.
func (r Result) Released(p *corev1.Pod) time.Time {
	if t := r.survey.owner(p.Namespace, p.OwnerReferences); t != nil {
		return later(t.created, t.released)
	}
	return p.CreationTimestamp.Time
}

// Of returns the workload of a pod. It is nil for a pod that is well and has no known controller.
func (r Result) Of(p *corev1.Pod) *Workload {
	t := r.survey.owner(p.Namespace, p.OwnerReferences)
	if t == nil {
		t = r.survey.single[p.UID]
	}
	switch {
	case t == nil:
		return nil
	case t.cron != nil:
		return &t.cron.Workload
	}
	return &t.Workload
}
