package ingress

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/lbstatus"
)

// PortState is what a node's proxy does with a port.
type PortState string

// A port that is in none of these states has not been tried yet.
const (
	PortServed PortState = "served"
	PortInUse  PortState = "in use"
	PortFailed PortState = "failed"
	// PortFrozen is served with earlier routes, because the node does not admit the current table.
	PortFrozen PortState = "frozen"
)

// Evidence is what a node reports about its proxy's ports, in the condition wire.NodeIngressReady.
type Evidence map[uint16]PortState

// Condition returns the Node condition, whose message is an lbstatus.Report, such as "port 80: served; port 443: in use".
func (e Evidence) Condition() corev1.NodeCondition {
	c := corev1.NodeCondition{Type: wire.NodeIngressReady, Status: corev1.ConditionTrue, Reason: "ProxyServing"}
	var parts []string
	for _, port := range slices.Sorted(maps.Keys(e)) {
		if parts = append(parts, "port "+strconv.Itoa(int(port))+": "+string(e[port])); e[port] != PortServed {
			c.Status, c.Reason = corev1.ConditionFalse, "PortUnavailable"
		}
	}
	if c.Message = strings.Join(parts, "; "); len(e) == 0 {
		c.Status, c.Reason, c.Message = corev1.ConditionFalse, "NoListeners", "no route needs a port"
	}
	return c
}

// EvidenceOf reads a Node's condition.
func EvidenceOf(node *corev1.Node) Evidence {
	e := Evidence{}
	for subject, state := range lbstatus.ReportOf(node, wire.NodeIngressReady) {
		port, err := strconv.ParseUint(strings.TrimPrefix(subject, "port "), 10, 16)
		if err == nil && slices.Contains([]PortState{PortServed, PortInUse, PortFailed, PortFrozen}, PortState(state)) {
			e[uint16(port)] = PortState(state)
		}
	}
	return e
}

// Serves reports whether all the ports are served with the current routes.
func (e Evidence) Serves(ports ...uint16) bool {
	return !slices.ContainsFunc(ports, func(port uint16) bool { return e[port] != PortServed })
}

// Accepts reports whether all the ports are served, with the current routes or earlier ones.
func (e Evidence) Accepts(ports ...uint16) bool {
	return !slices.ContainsFunc(ports, func(port uint16) bool { return e[port] != PortServed && e[port] != PortFrozen })
}
