package findings

import (
	"iter"
	"time"
)

// Path serves the Report to GET, on every server, reduced to what the user may read. The parameter
// "namespace" reduces the sites, workloads and findings of namespaces to that one.
const Path = "/shepherd/v1/findings"

// Report is the result of Judge. It is shared, so nobody may change it.
type Report struct {
	Time time.Time `json:"time"`
	// Server made the report. Without a leader, each one judges its own copy of the state.
	Server     string `json:"server,omitempty"`
	FromLeader bool   `json:"fromLeader"`
	// Findings are the problems, grouped by cause, with the worst for visitors first.
	Findings []Finding `json:"findings"`
	// Passed is the evidence of the checks that found no problem.
	Passed []Finding `json:"passed,omitempty"`
	// Sites and Workloads have the worst first, and Machines the most costly.
	Sites     []Site     `json:"sites"`
	Workloads []Workload `json:"workloads"`
	Machines  []Machine  `json:"machines"`
	// LostPods are the pods on lost nodes.
	LostPods []LostPod `json:"lostPods,omitempty"`
	// Volumes are the replicated ones, the worst first.
	Volumes []Volume `json:"volumes,omitempty"`
	// Nodes and Claims have every node and every claim, in the order of their names.
	Nodes  []Node  `json:"nodes,omitempty"`
	Claims []Claim `json:"claims,omitempty"`
	// Kept are the volumes of deleted claims, the latest first.
	Kept []KeptVolume `json:"kept,omitempty"`
	// Namespaces are those whose pods the user may list. For leaves them out if the user may list all, or has chosen one.
	Namespaces []string `json:"namespaces,omitempty"`
	// Partial says that the user may read only a part of the cluster.
	Partial bool `json:"partial,omitempty"`
}

// All yields each of Findings, followed by its symptoms.
func (r *Report) All() iter.Seq[Finding] {
	return func(yield func(Finding) bool) {
		for _, f := range r.Findings {
			if !yield(f) {
				return
			}
			for _, symptom := range f.Symptoms {
				if !yield(symptom) {
					return
				}
			}
		}
	}
}

// Status is the result of a check.
type Status string

// Unknown means that the check could not be made.
const (
	OK      Status = "ok"
	Warning Status = "warning"
	Unknown Status = "unknown"
	Failed  Status = "failed"
)

// Finding is the result of one check of one subject. Its texts may quote tenants. Remedies have
// commands between backquotes.
type Finding struct {
	// Key is unique in a report, and stays the same while the problem lasts, also as a symptom.
	Key     string `json:"key"`
	Check   string `json:"check"`
	Subject string `json:"subject"` // such as "cluster", "node/a" or "deployment/shop/web"
	// Resource, as kubectl takes it, Namespace and Name are set if the subject is in a namespace.
	// Resource and Name are also set for a cluster-wide policy.
	Resource  string `json:"resource,omitempty"`
	Namespace string `json:"namespace,omitempty"`
	Name      string `json:"name,omitempty"`

	Status Status `json:"status"`
	// Rank is 1 if a site fails, 2 if a workload or address is down, 3 for any other failure, and
	// 4 for the rest. A cause has the rank and status of its worst symptom.
	Rank int `json:"rank,omitempty"`
	// Message is the cause. Detail has the error behind it, if any.
	Message string `json:"message"`
	Detail  string `json:"detail,omitempty"`
	Effect  string `json:"effect,omitempty"`
	Remedy  string `json:"remedy,omitempty"`
	// Occurrence gains a word when a lasting problem is news again, as with the next bad release.
	Occurrence string `json:"occurrence,omitempty"`
	// Planned marks the normal course of a rollout, drain, upgrade or drill. It ends if that harms a site.
	Planned bool `json:"planned,omitempty"`
	// Inherited marks a finding of an earlier leader that this server could not check yet.
	Inherited bool `json:"inherited,omitempty"`
	// Unrelated marks an outage that the drill or the command of that time does not explain.
	Unrelated bool `json:"unrelated,omitempty"`
	// Release is the subject of the workload whose latest rollout the problem began with, if nothing else has changed.
	Release string `json:"release,omitempty"`
	// Since is the time of the first error of a site, a workload or a Service, as far as that is known.
	Since time.Time `json:"since,omitzero"`
	// Leads is nil if a machine or an operation is the proven cause, and for most checks of the cluster itself.
	Leads *Leads `json:"leads,omitempty"`
	// CausedBy is the key of the finding that explains a symptom. That may be another symptom of the same cause.
	CausedBy string    `json:"causedBy,omitempty"`
	Symptoms []Finding `json:"symptoms,omitempty"`

	// unquoted replaces a Message that quotes a container, outside the cluster. It is "" for all others.
	unquoted string
}

// Certificate is the public part of a site's TLS Secret.
type Certificate struct {
	Secret   string    `json:"secret"`
	Issuer   string    `json:"issuer"`
	Hosts    []string  `json:"hosts"`
	NotAfter time.Time `json:"notAfter"`
	RenewAt  time.Time `json:"renewAt,omitzero"` // only if the cluster renews it
}

// Machine is a server, a node or both, with what its loss would cost, or costs while it is down.
type Machine struct {
	Name   string `json:"name"`
	Server bool   `json:"server,omitempty"`
	Node   bool   `json:"node,omitempty"`
	Down   bool   `json:"down,omitempty"`
	// Unknown says that Losses may be incomplete, because the state of the servers or the nodes is not known.
	Unknown bool `json:"unknown,omitempty"`
	// Losses has the worst first. Unless Unknown is set, it is empty only if nobody would notice.
	Losses []Loss `json:"losses"`
}

// Loss is one cost of losing a machine.
type Loss struct {
	// Kind is "volume", "quorum", "image", "capacity", "pinned", "member", "replica" or "address".
	Kind    string `json:"kind"`
	Subject string `json:"subject"`
	Message string `json:"message"`
	// Lasting says that the cluster does not repair it by itself.
	Lasting bool `json:"lasting,omitempty"`
	// Remedy says how to avoid the loss. It is empty for one that most clusters accept.
	Remedy string `json:"remedy,omitempty"`
}
