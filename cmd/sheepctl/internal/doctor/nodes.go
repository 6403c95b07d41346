package doctor

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/finding"
)

const (
	agentLog = "on the node: systemctl status shepherd-agent; journalctl -u shepherd-agent"
	// Agents publish problems as conditions with this reason, and a remedy in the message.
	problemReason   = "AgentFoundProblem"
	remedySeparator = ". Remedy: "
)

// badConditions are the standard conditions that must not be true, with their remedies.
var badConditions = map[corev1.NodeConditionType]string{
	corev1.NodeMemoryPressure:     "set memory limits on its pods, or move some to other nodes",
	corev1.NodeDiskPressure:       "free space on the disk of its --data-dir",
	corev1.NodePIDPressure:        "find the pod that leaks processes, or lower --container-pids",
	corev1.NodeNetworkUnavailable: agentLog,
}

func (v *verdict) allNodes() {
	if v.nodesErr != nil {
		v.unknown("all nodes", v.nodesErr, "node", "pod-network", "dns", "dns-upstream", "clock", "certificate", "version")
	} else if len(v.nodes) == 0 {
		v.Check("node", "cluster").Add(finding.Warning, "there are no nodes: pods cannot run, and there is no pod network or DNS to check", "start an agent: shepherd --mode agent --join")
	}
	for _, n := range v.nodes {
		v.conditions(n)
		v.common(n.machine, n.Diagnosis)
		if n.err != nil {
			v.unknown(n.subject, n.err, "pod-network", "dns", "dns-upstream")
			continue
		}
		probe(v.Check("dns", n.subject), n.ClusterDNS, finding.Failed, "check that shepherd-dns is installed beside shepherd and that no other program takes port 53; "+agentLog)
		probe(v.Check("dns-upstream", n.subject), n.UpstreamDNS, finding.Warning, "pods cannot resolve external names: correct the node's /etc/resolv.conf, or set --dns-servers")
		v.podNetwork(n)
	}
}

// up reports whether the node is Ready, and no early verdict says otherwise.
func (n *node) up() bool {
	return wire.VerdictOf(n.object) == wire.Reachable && slices.ContainsFunc(n.object.Status.Conditions, func(c corev1.NodeCondition) bool {
		return c.Type == corev1.NodeReady && c.Status == corev1.ConditionTrue
	})
}

func (v *verdict) conditions(n *node) {
	c, before := v.Check("node", n.subject), len(v.Findings)
	ready := corev1.NodeCondition{Message: "it has not reported yet"}
	for _, condition := range n.object.Status.Conditions {
		if condition.Type == corev1.NodeReady {
			ready = condition
		} else if condition.Status == corev1.ConditionTrue && (condition.Reason == problemReason || badConditions[condition.Type] != "") {
			cause, remedy, _ := strings.Cut(condition.Message, remedySeparator)
			c.Add(finding.Failed, fmt.Sprintf("%s: %s", condition.Type, cause), cmp.Or(remedy, badConditions[condition.Type], agentLog))
		}
	}
	if wire.VerdictOf(n.object) != wire.Reachable {
		c.Add(finding.Failed, "unreachable: its machine responds neither to other nodes nor to the servers",
			"check the machine's power and network; the node returns by itself")
	}
	if ready.Status != corev1.ConditionTrue {
		c.Add(finding.Failed, "not Ready: "+ready.Message, agentLog)
	}
	if len(v.Findings) == before {
		c.OK("Ready, and no condition reports a problem")
	}
}

func probe(c finding.Check, p wire.Probe, failure finding.Status, remedy string) {
	switch {
	case p.Passed:
		c.OK(p.Detail)
	case p.Failed:
		c.Add(failure, p.Detail, cmp.Or(p.Remedy, remedy))
	default:
		c.Add(finding.Unknown, cmp.Or(p.Detail, "not tried"), cmp.Or(p.Remedy, remedy))
	}
}

// podNetwork wants a probe to every other Node, whatever the agent thinks its peers are.
func (v *verdict) podNetwork(n *node) {
	probes := map[string]wire.Probe{}
	for _, p := range n.Peers {
		probes[p.Target] = p
	}
	c := v.Check("pod-network", n.subject)
	passed := map[string][]string{} // by path and MTU
	var untried []string
	for _, peer := range v.nodes {
		switch p, tried := probes[peer.object.Name]; {
		case peer == n:
		case !tried:
			untried = append(untried, peer.object.Name)
		case p.Passed:
			passed[p.Detail] = append(passed[p.Detail], p.Target)
		default:
			p.Detail = "to " + p.Target + ": " + cmp.Or(p.Detail, "no response to probes")
			probe(c, p, finding.Failed, "check that the other node is up, and the firewalls between the two")
		}
	}
	for _, path := range slices.Sorted(maps.Keys(passed)) {
		c.OK(fmt.Sprintf("full-size packets reach %s (%s)", some(passed[path]), path))
	}
	if len(untried) > 0 {
		c.Add(finding.Unknown, "did not probe "+some(untried)+": "+cmp.Or(n.PeersError, "it has no route to their pods"), agentLog)
	}
}
