// Package vipstate holds what the leader and the agents tell each other about the failover of VIPs.
package vipstate

import (
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// Annotation on a Service is its Failover. The leader writes it together with wire.AnnotationVIPOwner.
const Annotation = "shepherd.io/vip-failover"

// Types of the Node conditions that make the leader move VIPs to other nodes.
const (
	// ConditionStopping says that the agent was told to stop.
	ConditionStopping = "AgentStopping"
	// ConditionFirewall says that the host's firewall drops the cluster's traffic.
	ConditionFirewall = "HostFirewallBlocksPods"
	// ConditionNftables says that the agent cannot update the node's rules.
	ConditionNftables = "PacketFilterFailed"
)

// Failover says how a Service's VIPs came to their owner, and how they would leave it.
type Failover struct {
	// Standby is the node that would own them next, or "" if no other node can. Like the owner, it sends
	// a heartbeat each second.
	Standby string
	// Lifetime is how long they may outlive their owner's agent, if there is a standby.
	Lifetime time.Duration
	// From is the previous owner.
	From string
	// Handover says that the move was planned: the previous owner still serves its open connections.
	Handover bool
}

// String returns the annotation's value, such as "standby=c,lifetime=5s,from=a,handover".
func (f Failover) String() string {
	var parts []string
	if f.Standby != "" {
		parts = append(parts, "standby="+f.Standby)
	}
	if f.Lifetime > 0 {
		parts = append(parts, "lifetime="+f.Lifetime.String())
	}
	if f.From != "" {
		parts = append(parts, "from="+f.From)
	}
	if f.Handover {
		parts = append(parts, "handover")
	}
	return strings.Join(parts, ",")
}

// Of reads a Service's annotation. It skips the parts that it does not understand, which may be a later
// release's.
func Of(service *corev1.Service) (f Failover) {
	for part := range strings.SplitSeq(service.Annotations[Annotation], ",") {
		switch key, value, _ := strings.Cut(part, "="); key {
		case "standby":
			f.Standby = value
		case "lifetime":
			if d, err := time.ParseDuration(value); err == nil && d > 0 {
				f.Lifetime = d
			}
		case "from":
			f.From = value
		case "handover":
			f.Handover = true
		}
	}
	return f
}
