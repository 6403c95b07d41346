// Package workload judges the health of workloads, and finds the cause where pods are missing or
// not ready. It is pure.
//
// A container that ends with its machine has not crashed, whatever its exit code is. A pod without an owner is no
// finding if it was interactive and has ended, or if it exited with 130.
//
// Some faults show only over time. Their evidence is in the objects, so a new leader reports them too:
//
//   - OOM kills repeat if a container is killed within 24 hours of a restart (restarts.go).
//   - Crashes repeat if a container crashes, or fails its liveness probe, within an hour of its second or a later
//     restart.
//   - Evictions repeat if the replacement of an evicted pod is evicted within an hour, and both are still listed.
//   - A CronJob fails if its Job fails, or is replaced under the policy Replace (jobs.go). The CronJob's annotation
//     shepherd.io/failed-run outlives the Job.
//   - A CronJob hangs if its Job has taken twice as long as recent ones, and the next run has been due for a minute
//     under the policy Forbid, or else for an hour. It also hangs if the Job has taken ten times as long, and over an
//     hour. The kept Jobs and the annotation shepherd.io/run-duration show the recent durations.
//
// A remedy offers the last revision whose pods were ready and stable when it was replaced (rollout.go). It offers
// none if the pods have worked for over a minute since the rollout, or if the rollout only restarted them.
package workload

import (
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// Health is the state of a workload.
type Health string

// The states, from the worst to the best.
const (
	Down     Health = "Down"     // it should have pods, and none is ready
	Degraded Health = "Degraded" // some pods are missing, are not ready or fail their requests, or its rollout is stuck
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

	// Quotes says that Detail may have the error of another program after its first clause.
	Quotes   bool     `json:"-"`
	Evidence Evidence `json:"-"`
}

// Nature says how much a Cause explains.
type Nature int

const (
	// Evident causes are complete, such as a missing Secret.
	Evident Nature = iota
	// Program is a program that crashes or is not ready. Only its log says why.
	Program
	// Stalled is a start or a rollout that does not end, and shows no error.
	Stalled
	// Setup is a failure of the node to prepare a pod.
	Setup
	// Evictions keep ending its pods.
	Evictions
	// DeadWebhook is a webhook that gives no verdict on new pods.
	DeadWebhook
)

// Onset is when a problem began: after Worked, and at Began or before. Either is zero if it is not known.
type Onset struct{ Worked, Began time.Time }

// Evidence is what the search for a deeper cause needs.
type Evidence struct {
	Nature Nature
	Onset  Onset
	// Foreign says that even the first clause of the cause's Detail may be the text of a container.
	Foreign bool
	// Rolling says that a rollout has not ended.
	Rolling bool
	// Rejected identifies a revision that was rolled back because it failed its visitors, or is "".
	Rejected string
	// Undo is a sentence about the way back if the latest release is a suspect, or else "".
	Undo string
}

// Controller has the fields of all kinds of controllers that say what they want, and why they fail.
type Controller struct {
	Kind     string
	Metadata metadata
	Spec     struct {
		Replicas                int
		Suspend, Paused         bool
		ProgressDeadlineSeconds int32
		Schedule                string
		TimeZone                *string
		ConcurrencyPolicy       batchv1.ConcurrencyPolicy
		ServiceName             string
		UpdateStrategy          struct{ Type string }
		Template                template
		JobTemplate             struct{ Spec struct{ Template template } }
	}
	Status struct {
		DesiredNumberScheduled                               int
		Conditions                                           []condition
		LastScheduleTime, LastSuccessfulTime, CompletionTime time.Time
		ObservedGeneration                                   int64
		Replicas, UpdatedReplicas                            int
	}
}

// metadata leaves out labels and managed fields, which are most of an object.
type metadata struct {
	Name, Namespace   string
	UID               types.UID
	Generation        int64
	CreationTimestamp time.Time
	DeletionTimestamp time.Time
	Annotations       map[string]string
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

// Nodes is what matters of the nodes, by name.
type Nodes struct {
	Down map[string]bool
	// Returned is when a node that is up has last become Ready.
	Returned map[string]time.Time
}

// Judge takes the warning events.
func Judge(now time.Time, controllers []*Controller, pods []*corev1.Pod, events []*corev1.Event, nodes Nodes) Result {
	s := &survey{now: now, byUID: make(map[types.UID]*tally, len(controllers)), single: map[types.UID]*tally{}, warnings: map[string]warnings{}}
	s.unreachable, s.returned = nodes.Down, nodes.Returned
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
		return later(t.created, t.current.created)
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
