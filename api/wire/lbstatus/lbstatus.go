// Package lbstatus is what nodes report about load balancers, and what follows from their reports:
// whether the network delivers a VIP, and which ports are open at a node's own addresses.
//
// A report is a Node condition whose message reads "SUBJECT: STATE; SUBJECT: STATE". Agents write it
// only when it changes. The leader and sheepctl read it with the same functions.
//
// The message is a wire format between releases, and ReportOf is its only parser. A Node's status has no field for a
// report, and servers refuse an annotation from an agent unless they know its key.
package lbstatus

import (
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// MaxEntries limits one report, because every agent receives every Node.
const MaxEntries = 256

// Report holds states by their subjects. Neither contains ": " or "; ".
type Report map[string]string

// ReportOf reads one of a Node's conditions. Without it the report is empty.
func ReportOf(node *corev1.Node, kind corev1.NodeConditionType) Report {
	for i := range node.Status.Conditions {
		if c := &node.Status.Conditions[i]; c.Type == kind {
			return parseReport(c.Message)
		}
	}
	return nil
}

func parseReport(message string) Report {
	r := Report{}
	for entry := range strings.SplitSeq(message, "; ") {
		subject, state, ok := strings.Cut(entry, ": ")
		if ok {
			r[subject] = state
		}
	}
	return r
}

// Condition returns the report as a Node condition, or nil if it is empty.
func (r Report) Condition(kind corev1.NodeConditionType) *corev1.NodeCondition {
	if len(r) == 0 {
		return nil
	}
	c := &corev1.NodeCondition{Type: kind, Status: corev1.ConditionTrue, Reason: "Reported"}
	var entries []string
	for _, subject := range slices.Sorted(maps.Keys(r)) {
		state := r[subject]
		entries = append(entries, subject+": "+state)
		if state != PortOpen && state != VIPReachable && state != VIPMoving {
			c.Status = corev1.ConditionFalse
		}
	}
	c.Message = strings.Join(entries, "; ")
	return c
}
