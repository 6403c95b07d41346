package findings

import (
	"slices"
	"strings"
	"time"
)

// Leads say where to look for the cause of a problem. None of them is proven.
type Leads struct {
	// CauseUnknown is false if the finding's message is a cause, such as a missing Secret.
	CauseUnknown bool `json:"causeUnknown,omitempty"`
	// Suspects are what a name, a node or the timing suggests.
	Suspects []Lead `json:"suspects,omitempty"`
	// Began is the start of the problem, from which the distances of the changes count. Events of v0.10.0 lack it.
	Began time.Time `json:"began,omitzero"`
	// Changes came before the problem, and LaterChanges since. Both have the newest first.
	Changes      []Lead `json:"changes,omitempty"`
	LaterChanges []Lead `json:"laterChanges,omitempty"`
	// Periodic are the objects that a program edits at regular intervals. Those edits are not among the changes.
	Periodic []Lead `json:"periodic,omitempty"`
	// SeenSince is set if Changes may be incomplete, because the server knows none before that time.
	SeenSince time.Time `json:"seenSince,omitzero"`
	// Nodes have the pods of the application, and of the workloads that it names.
	Nodes []string `json:"nodes,omitempty"`
	// Commands look into the application, and Advice is the rest of the finding's Remedy. Both may be empty.
	Commands []string `json:"commands,omitempty"`
	Advice   string   `json:"advice,omitempty"`
	// Partial says that entries are left out for this reader.
	Partial bool `json:"partial,omitempty"`
}

// Lead is a suspect or a change. It has the names of fields, and never their values.
type Lead struct {
	// Subject, Resource and Namespace are as in a finding, and decide who may see the lead.
	Subject   string    `json:"subject"`
	Resource  string    `json:"resource,omitempty"`
	Namespace string    `json:"namespace,omitempty"`
	Time      time.Time `json:"time,omitzero"`
	// Action is set for a change, and Fields for an edit.
	Action Action   `json:"action,omitempty"`
	Fields []string `json:"fields,omitempty"`
	// MoreFields says that the edit has changed other fields too.
	MoreFields bool `json:"moreFields,omitempty"`
	// Before and After are set for a Secret or a ConfigMap, where the object exists.
	Before, After *Checksums `json:"-"`
	// Message says why the subject is a suspect.
	Message string `json:"message,omitempty"`
	// CausedBy is the proven cause of a suspect's own trouble, or nil.
	CausedBy *Lead `json:"causedBy,omitempty"`
	// By is the user who has made a change. If the server does not know that, it is the field manager, or "".
	By string `json:"by,omitempty"`
	// Revision is that of a change in the store.
	Revision uint64 `json:"-"`

	// unquoted is as in a finding.
	unquoted string
}

// Action is what a change has done to its object.
type Action string

// The actions.
const (
	Created Action = "created"
	Edited  Action = "edited"
	Deleted Action = "deleted"
)

func (l Lead) changeText() string {
	what := l.Subject + " was " + string(l.Action)
	if l.By != "" {
		what += " by " + l.By
	}
	return join(what, l.fieldsText())
}

func (l Lead) fieldsText() string {
	if l.MoreFields {
		return strings.Join(l.Fields, ", ") + " and more"
	}
	return strings.Join(l.Fields, ", ")
}

// For returns the leads that a user may read. It returns nil for nil.
func (l *Leads) For(mayRead func(Finding) bool) *Leads {
	if l == nil {
		return nil
	}
	out := *l
	isHidden := func(lead Lead) bool {
		hidden := !mayRead(Finding{Subject: lead.Subject, Resource: lead.Resource, Namespace: lead.Namespace})
		out.Partial = out.Partial || hidden
		return hidden
	}
	for _, list := range []*[]Lead{&out.Suspects, &out.Changes, &out.LaterChanges, &out.Periodic} {
		*list = slices.DeleteFunc(slices.Clone(*list), isHidden)
	}
	for i, s := range out.Suspects {
		if s.CausedBy != nil && isHidden(*s.CausedBy) {
			out.Suspects[i].CausedBy = nil
		}
	}
	if len(out.Nodes) > 0 && !mayRead(Finding{Subject: "node/" + out.Nodes[0]}) {
		out.Nodes = nil
	}
	return &out
}

// LastChange returns the time of the newest change before the problem, or zero. l may be nil.
func (l *Leads) LastChange() time.Time {
	if l == nil || len(l.Changes) == 0 {
		return time.Time{}
	}
	return l.Changes[0].Time
}

// Lines returns the leads for programs, each with a label. They may quote tenants. l may be nil.
func (l *Leads) Lines(zone *time.Location) (lines []string) {
	if l == nil {
		return nil
	}
	date := func(t time.Time) string { return t.In(zone).Format("Jan 02 15:04:05 MST") }
	addChanges := func(label string, changes []Lead) {
		for _, c := range changes {
			lines = append(lines, label+": "+date(c.Time)+" "+c.changeText())
		}
	}
	if l.CauseUnknown {
		lines = append(lines, "Cause: unknown")
	}
	for _, s := range l.Suspects {
		line := "Suspect: " + s.Subject + ": " + s.Message
		if s.CausedBy != nil {
			line += ", because of " + s.CausedBy.Subject + ": " + s.CausedBy.Message
		}
		lines = append(lines, line)
	}
	addChanges("Changed before", l.Changes)
	if !l.SeenSince.IsZero() {
		lines = append(lines, "Changed before: the server can see back only to "+date(l.SeenSince))
	} else if len(l.Changes)+len(l.Periodic) == 0 && !l.Partial {
		lines = append(lines, "Changed before: nothing for a day")
	}
	addChanges("Changed since", l.LaterChanges)
	if len(l.Periodic) > 0 {
		lines = append(lines, "Left out: periodic edits of "+l.periodicText())
	}
	if l.Partial {
		lines = append(lines, "Not shown: suspects or changes outside your role or namespace")
	}
	return lines
}
