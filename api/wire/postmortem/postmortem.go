// Package postmortem describes what nodes keep of deleted pods: their exit states and their last
// output. Agents, servers and sheepctl share it.
//
// A server serves Path to those who may get pods/log in the namespace. The response is a List,
// without output, of the pods of the parameter "workload" or of all. With the parameters "node" and
// "uid" it is one Pod with its output. For all their lines, see ParamSince.
package postmortem

import (
	"cmp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/base/input"
)

// Resource is the last segment of Path.
const Resource = "deletedpods"

// Path is the route of a namespace's deleted pods.
func Path(namespace string) string { return "/api/v1/namespaces/" + namespace + "/" + Resource }

// ReasonStopped replaces the reason "Error" of a run that was stopped for its pod's deletion.
const ReasonStopped = "Stopped"

const (
	maxContainers = 16
	maxMessage    = 1 << 10 // bytes
)

// List has deleted pods, newest first.
type List struct {
	Pods []Pod `json:"pods"`
	// Omitted counts the older pods that did not fit.
	Omitted int `json:"omitted,omitempty"`
	// Unavailable are the nodes whose pods are missing from the list.
	Unavailable []Unavailable `json:"unavailable,omitempty"`
	// With ParamSince, Pods is empty. An agent then sets HasLines if it has lines or gaps, and the server lists
	// those nodes in Nodes. The sheepctl of v0.11.0 needs that list even if it is empty.
	HasLines bool     `json:"hasLines,omitempty"`
	Nodes    []string `json:"nodes,omitzero"`
}

// Unavailable says why a node gave no list.
type Unavailable struct {
	Node    string `json:"node"`
	Message string `json:"message"`
	// NoAgent says that no server is connected to the node's agent, so further requests would fail too.
	NoAgent bool `json:"noAgent,omitempty"`
}

// Pod is the last state of a pod.
type Pod struct {
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
	UID       string `json:"uid"`
	Node      string `json:"node"`
	// Owners are its controller and that one's, each as "kind/name" in lower case.
	Owners  []string  `json:"owners,omitempty"`
	Created time.Time `json:"created"`
	Deleted time.Time `json:"deleted,omitzero"`
	// Failed says that the pod or a container failed or could not start.
	Failed bool `json:"failed"`
	// Reason and Message are set if the pod failed as a whole, as in an eviction.
	Reason     string      `json:"reason,omitempty"`
	Message    string      `json:"message,omitempty"`
	Containers []Container `json:"containers"`
}

// Container is the last state of a container.
type Container struct {
	Name  string `json:"name"`
	Image string `json:"image"`
	// Reason and Message say why it was waiting to start.
	Reason  string `json:"reason,omitempty"`
	Message string `json:"message,omitempty"`
	// Runs are its last two runs at most, oldest first.
	Runs []Run `json:"runs,omitempty"`
}

// Run is one run of a container.
type Run struct {
	// Attempt counts the restarts before it.
	Attempt int `json:"attempt"`
	// ExitCode is nil if its end is not known.
	ExitCode *int32    `json:"exitCode,omitempty"`
	Reason   string    `json:"reason,omitempty"`
	Message  string    `json:"message,omitempty"`
	Started  time.Time `json:"started,omitzero"`
	Finished time.Time `json:"finished,omitzero"`
	// Output is the end of stdout and stderr. Truncated says that there was more before it.
	Output    string `json:"output,omitempty"`
	Truncated bool   `json:"truncated,omitempty"`
}

// Describe returns the state in a pod's status, without output. Its size is bounded: messages are
// cut, and of very many containers those that failed are kept.
func Describe(pod *corev1.Pod) Pod {
	p := Pod{
		Namespace: pod.Namespace, Name: pod.Name, UID: string(pod.UID), Node: pod.Spec.NodeName, Owners: owners(pod), Created: pod.CreationTimestamp.Time,
		Failed: pod.Status.Reason != "", Reason: input.Clip(pod.Status.Reason, maxMessage), Message: input.Clip(pod.Status.Message, maxMessage), Containers: []Container{},
	}
	var sound []Container
	for _, s := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses, pod.Status.EphemeralContainerStatuses) {
		if hasFailed(&s) {
			p.Failed, p.Containers = true, append(p.Containers, describeContainer(&s))
		} else {
			sound = append(sound, describeContainer(&s))
		}
	}
	p.Containers = append(p.Containers, sound...)
	p.Containers = p.Containers[:min(len(p.Containers), maxContainers)]
	return p
}

func describeContainer(s *corev1.ContainerStatus) Container {
	c := Container{Name: s.Name, Image: input.Clip(s.Image, maxMessage)}
	attempt, last := int(s.RestartCount), s.LastTerminationState.Terminated
	if w := s.State.Waiting; w != nil {
		c.Reason, c.Message = input.Clip(w.Reason, maxMessage), input.Clip(w.Message, maxMessage)
		if last != nil { // the restart is not counted yet
			c.Runs = []Run{describeRun(attempt, last)}
		}
		return c
	}
	if last != nil && attempt > 0 {
		c.Runs = []Run{describeRun(attempt-1, last)}
	}
	if s.State.Terminated != nil {
		c.Runs = append(c.Runs, describeRun(attempt, s.State.Terminated))
	} else if s.State.Running != nil {
		c.Runs = append(c.Runs, Run{Attempt: attempt, Started: s.State.Running.StartedAt.Time})
	}
	return c
}

func describeRun(attempt int, t *corev1.ContainerStateTerminated) Run {
	return Run{Attempt: attempt, ExitCode: new(t.ExitCode), Reason: input.Clip(t.Reason, maxMessage), Message: input.Clip(t.Message, maxMessage), Started: t.StartedAt.Time, Finished: t.FinishedAt.Time}
}

func hasFailed(s *corev1.ContainerStatus) bool {
	if last := s.LastTerminationState.Terminated; last != nil && last.ExitCode != 0 {
		return true
	}
	if w := s.State.Waiting; w != nil {
		return w.Reason != "ContainerCreating" && w.Reason != "PodInitializing"
	}
	end := s.State.Terminated
	return end != nil && end.ExitCode != 0 && end.Reason != ReasonStopped
}

// owners derives the owner's owner from the names that controllers give, because that object may be
// gone, and a node may not read it.
func owners(pod *corev1.Pod) []string {
	ref := metav1.GetControllerOfNoCopy(pod)
	if ref == nil {
		return nil
	}
	list := []string{input.Clip(strings.ToLower(ref.Kind)+"/"+ref.Name, maxMessage)}
	parent, suffix, found := strings.CutLast(ref.Name, "-")
	const minuteDigits = 8 // a CronJob appends the minutes since 1970
	switch {
	case !found, parent == "":
	case ref.Kind == "ReplicaSet" && suffix == pod.Labels["pod-template-hash"]:
		list = append(list, input.Clip("deployment/"+parent, maxMessage))
	case ref.Kind == "Job" && len(suffix) == minuteDigits && strings.Trim(suffix, "0123456789") == "":
		list = append(list, input.Clip("cronjob/"+parent, maxMessage))
	}
	return list
}

// WorkloadOf returns what Pod.Workload will return for a pod.
func WorkloadOf(pod *corev1.Pod) string {
	return (&Pod{Name: pod.Name, Owners: owners(pod)}).Workload()
}

// Workload is the outermost owner, or the pod itself, as "kind/name".
func (p *Pod) Workload() string {
	if len(p.Owners) == 0 {
		return "pod/" + p.Name
	}
	return p.Owners[len(p.Owners)-1]
}

// BelongsTo reports whether workload is the pod or one of its owners. Every pod belongs to "".
func (p *Pod) BelongsTo(workload string) bool {
	return workload == "" || workload == "pod/"+p.Name || slices.Contains(p.Owners, workload)
}

// Keep sorts the list, and limits it to n pods. Pods that failed are the last to be omitted.
func (l *List) Keep(n int) {
	newestFirst := func(a, b Pod) int { return cmp.Or(b.Deleted.Compare(a.Deleted), strings.Compare(a.UID, b.UID)) }
	if len(l.Pods) > n {
		slices.SortFunc(l.Pods, func(a, b Pod) int {
			if a.Failed == b.Failed {
				return newestFirst(a, b)
			}
			if a.Failed {
				return -1
			}
			return 1
		})
		l.Pods, l.Omitted = slices.Clone(l.Pods[:n]), l.Omitted+len(l.Pods)-n
	}
	slices.SortFunc(l.Pods, newestFirst)
}
