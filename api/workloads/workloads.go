// Package workloads reads the health of workloads through the API, so RBAC applies. Package findings
// judges it. The route findings.Path has the same, and more, without the cost of listing.
package workloads

import "fmt"

// Health is the state of a workload.
type Health string

// The states, from the worst to the best.
const (
	Down     Health = "Down"     // it should have pods, and none is ready
	Degraded Health = "Degraded" // some pods are missing or not ready, or its rollout is stuck
	Failed   Health = "Failed"   // a Job or a single pod has ended with an error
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
}

// Report is the result of Examine.
type Report struct {
	// Workloads are sorted with the worst first. Single pods are listed only if they have a Cause.
	Workloads []Workload `json:"workloads"`
	// Forbidden lists the resources that the user may not list, so that workloads or causes may be missing.
	Forbidden []string `json:"forbidden,omitempty"`
}

// StatusError is a response of the API other than 200.
type StatusError struct {
	Code    int
	Message string
}

func (e *StatusError) Error() string { return fmt.Sprintf("%s (HTTP status %d)", e.Message, e.Code) }
