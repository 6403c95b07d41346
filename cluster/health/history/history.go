// Package history has the routes and the JSON of the cluster's record of its last 30 days.
package history

import (
	"time"

	"github.com/shepherd-project/shepherd/cluster/health/findings"
)

const (
	// Path serves the Report to GET, on every server, reduced to what the user may read. It needs no quorum.
	// Its parameters are "since", "namespace" and "search", as in Query.
	Path = "/shepherd/v1/history"
	// PathNotes takes a Note by POST.
	PathNotes = Path + "/notes"
	// Retention is how far a Report can reach back.
	Retention = 30 * 24 * time.Hour
)

// Query selects a part of the history.
type Query struct {
	Since time.Duration
	// Namespace leaves out the other namespaces.
	Namespace string
	// Search keeps the events, sites and nodes that show each word of this text, in any case.
	Search string
	// MayRead reports whether the user would see a finding with this subject, resource and namespace.
	MayRead func(findings.Finding) bool
}

// Report is the history of the time between From and Time.
type Report struct {
	From time.Time `json:"from"`
	Time time.Time `json:"time"`
	// Began is when the history has first observed the cluster. It is zero once its beginning has expired.
	Began time.Time `json:"began,omitzero"`
	// Events are in the order of their starts, which may be before From.
	Events []Event `json:"events"`
	// Incidents group Events and Unknown. A search keeps the cause of each event that it finds, and all details of
	// a cause that it finds.
	Incidents []Incident `json:"incidents"`
	// Unknown is the time that no leader has observed. What began or ended in it is dated to its end.
	Unknown []Span `json:"unknown"`
	// Sites has the least available first.
	Sites []Site `json:"sites"`
	Nodes []Node `json:"nodes"`
	// Bars is the axis of Site.Up and Site.Down. Plots is that of each Plot, and covers a day at most.
	Bars  Axis `json:"bars"`
	Plots Axis `json:"plots"`
	// Partial says that the user may read only a part of the cluster.
	Partial bool `json:"partial,omitempty"`
	// Warnings say what else is missing.
	Warnings []string `json:"warnings,omitempty"`
}

// Kind is the kind of an Event.
type Kind string

// The kinds of events.
const (
	Finding Kind = "finding"
	Leader  Kind = "leader"
	Quorum  Kind = "quorum"
	Rollout Kind = "rollout"
	Drill   Kind = "drill"
	Command Kind = "command"
	// Namespace is the deletion or the return of a namespace.
	Namespace Kind = "namespace"
	// Deletion is a user's deletion of another object than a namespace.
	Deletion Kind = "deletion"
	// Edit is a user's change of a Secret, a role or a role binding.
	Edit Kind = "edit"
	// Access is a grant, its renewal or its revocation.
	Access Kind = "access"
	// Unknown is a span of Report.Unknown. Only incidents have such events.
	Unknown Kind = "unknown"
)

// Action is what was done to a namespace.
type Action string

// The actions. Create is recorded only for a name that was deleted before.
const (
	Delete  Action = "delete"
	Create  Action = "create"
	Restore Action = "restore"
)

// Event is one entry of the timeline. Its texts may quote tenants.
type Event struct {
	ID    string    `json:"id"`
	Kind  Kind      `json:"kind"`
	Start time.Time `json:"start"`
	// End is zero while the event lasts.
	End time.Time `json:"end,omitzero"`
	// Repeats counts how often a finding that flaps has ended and begun again in between.
	Repeats int             `json:"repeats,omitempty"`
	Status  findings.Status `json:"status"`
	Message string          `json:"message"`
	Detail  string          `json:"detail,omitempty"`

	// These are as in a finding.
	Subject   string          `json:"subject"`
	Check     string          `json:"check,omitempty"`
	Resource  string          `json:"resource,omitempty"`
	Namespace string          `json:"namespace,omitempty"`
	Name      string          `json:"name,omitempty"`
	Planned   bool            `json:"planned,omitempty"`
	Unrelated bool            `json:"unrelated,omitempty"`
	Release   string          `json:"release,omitempty"`
	Leads     *findings.Leads `json:"leads,omitempty"`
	// CausedBy is the ID of the event that explains this one.
	CausedBy string `json:"causedBy,omitempty"`

	// Action is set for the kind Namespace.
	Action Action `json:"action,omitempty"`
	// User has run the drill or the command, or has made the change.
	User string `json:"user,omitempty"`
	// LostSeconds is a drill's longest interruption of writes or of a site.
	LostSeconds *float64 `json:"lostSeconds,omitempty"`
}

// Span is a period of time.
type Span struct {
	Start time.Time `json:"start"`
	End   time.Time `json:"end"`
}

// Axis divides time into equal steps. The last step has the present.
type Axis struct {
	Start       time.Time `json:"start"`
	StepSeconds int64     `json:"stepSeconds"`
	Steps       int       `json:"steps"`
}

// Plot has the mean of each step of Report.Plots, or nil if nothing was measured.
type Plot []*float64

// Site is the past of a findings.Site.
type Site struct {
	Host      string `json:"host"`
	Port      int32  `json:"port,omitempty"`
	Resource  string `json:"resource"`
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
	Removed   bool   `json:"removed,omitempty"`

	// Availability is the percentage of the observed time in which the site worked, or nil if there is no such time.
	Availability *float64 `json:"availability"`
	UpSeconds    uint64   `json:"upSeconds"`
	DownSeconds  uint64   `json:"downSeconds"`
	// UnknownSeconds counts only from when the site was first seen, and until it was removed.
	UnknownSeconds uint64 `json:"unknownSeconds"`
	Requests       uint64 `json:"requests"`
	Errors         uint64 `json:"errors"`
	// Up and Down are the seconds of each step of Report.Bars. The rest of a step is unknown.
	Up   []uint64 `json:"up"`
	Down []uint64 `json:"down"`

	RequestsPerMinute Plot `json:"requestsPerMinute"`
	ErrorsPerMinute   Plot `json:"errorsPerMinute"`
	LatencyMillis     Plot `json:"latencyMillis"`
}

// Node has a node's usage in percent. Disk is that of its fullest disk.
type Node struct {
	Name    string `json:"name"`
	Removed bool   `json:"removed,omitempty"`
	CPU     Plot   `json:"cpu"`
	Memory  Plot   `json:"memory"`
	Disk    Plot   `json:"disk"`
	// Largest has an entry for each step of Report.Plots, if the search is exactly "node/NAME".
	Largest []Largest `json:"largest,omitempty"`
}

// Largest are the five workloads that have used the most of a node during one step, with the largest first.
type Largest struct {
	// CPU is in millicores, and Memory in MiB.
	CPU    []WorkloadUsage `json:"cpu,omitempty"`
	Memory []WorkloadUsage `json:"memory,omitempty"`
}

// WorkloadUsage is the mean of a workload's pods on one node, added up.
type WorkloadUsage struct {
	// Subject is "kind/namespace/name". It is empty if the history had no space for that.
	Subject string `json:"subject"`
	Amount  uint64 `json:"amount"`
}

// Note reports a drill or a command that has just ended. The server dates it, so the sender's clock does not matter.
type Note struct {
	// ID is random, so that a note can be sent twice.
	ID      string  `json:"id"`
	Kind    Kind    `json:"kind"`
	Seconds float64 `json:"seconds"`
	Failed  bool    `json:"failed,omitempty"`
	Message string  `json:"message"`
	Detail  string  `json:"detail,omitempty"`
	// Fault is that of a drill. Whoever may cause it may send the note.
	Fault       string   `json:"fault,omitempty"`
	LostSeconds *float64 `json:"lostSeconds,omitempty"`
}
