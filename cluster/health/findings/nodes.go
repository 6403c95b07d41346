package findings

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/lbstatus"
)

const (
	agentLog = "on the node: systemctl status shepherd-agent; journalctl -u shepherd-agent"
	// Agents publish problems as conditions with this reason, and a message of wire.JoinRemedy.
	problemReason = "AgentFoundProblem"
	// conditionShutdown is the problem with which an agent announces the shutdown of its machine. The next agent
	// removes it.
	conditionShutdown    corev1.NodeConditionType = "NodeShutdown"
	conditionCannotStart corev1.NodeConditionType = "CannotStartPods"
	conditionCloned      corev1.NodeConditionType = "Copied"
	conditionPodNetwork  corev1.NodeConditionType = "PodNetworkUnreachable"
)

// These are the clues of the findings about conditionCannotStart and conditionPodNetwork.
type (
	cannotStartPods struct{ node string }
	unreachablePods struct{ node string }
)

// badConditions are the standard conditions that must not be true, with their remedies.
var badConditions = map[corev1.NodeConditionType]string{
	corev1.NodeMemoryPressure:     "set memory limits on its pods, or move some to other nodes",
	corev1.NodeDiskPressure:       "free space on the disk of its --data-dir",
	corev1.NodePIDPressure:        "find the pod that leaks processes, or lower --container-pids",
	corev1.NodeNetworkUnavailable: agentLog,
	conditionCloned:               "read the log of the clone's agent",
}

// maintenanceTime is how long a drained machine may be down, or its pods wait, as a part of the plan.
const maintenanceTime = 15 * time.Minute

type node struct {
	machine
	object *corev1.Node
	// since is when it last became Ready or reachable, or ceased to be.
	since time.Time
	ready corev1.NodeCondition
}

// shutdown returns when the node's machine began a clean shutdown, if it has not returned since.
func (n *node) shutdown() (at time.Time, clean bool) {
	c := wire.NodeCondition(n.object, conditionShutdown)
	return c.LastTransitionTime.Time, n.down && c.Status == corev1.ConditionTrue
}

// hasLostPods is false for a node that is only silent, whose pods may well run.
func (n *node) hasLostPods() bool {
	_, shutDown := n.shutdown()
	return shutDown || wire.VerdictOf(n.object) != wire.Reachable || n.ready.Status == corev1.ConditionUnknown
}

func nodeKey(name string) string { return nodeCheck + ":node/" + name }

func readNodes(v *view) {
	v.settling = v.Maintenance
	for _, object := range v.Nodes {
		n := &node{machine: machineOf(v.State, "node/"+object.Name), object: object}
		n.diagnosis = n.Node.Diagnosis
		n.ready.Message = "it has not reported yet"
		for _, c := range object.Status.Conditions {
			if c.Type == corev1.NodeReady {
				n.ready = c
			}
			if c.Type == corev1.NodeReady || c.Type == wire.ConditionUnreachable {
				n.since = later(n.since, c.LastTransitionTime.Time)
			}
		}
		n.down = wire.HealthOf(object) != wire.NodeHealthy || v.Silent[object.Name] > 0
		v.nodes, v.nodeByName[object.Name] = append(v.nodes, n), n
		v.settling = v.settling || object.Spec.Unschedulable || v.clusterTime().Sub(n.since) < maintenanceTime
	}
	if v.Base != nil {
		for _, m := range v.Base.Machines { // the leader also knows the heartbeats
			if n := v.nodeByName[m.Name]; n != nil && m.Down && m.Node {
				n.down = true
			}
		}
	}
	for _, n := range v.nodes {
		if n.down {
			v.downNodes = append(v.downNodes, n)
		}
		if n.object.Spec.Unschedulable {
			v.cordonedNodes = append(v.cordonedNodes, n)
		}
	}
}

func (v *view) isUp(name string) bool {
	return v.nodeByName[name] != nil && !v.nodeByName[name].down
}

// downKey is the key of the finding that a node is down, or "".
func (v *view) downKey(name string) string {
	if n := v.nodeByName[name]; n != nil && n.down {
		return nodeKey(name)
	}
	return ""
}

// firstDownNode is the cause of what any lost node explains.
func (v *view) firstDownNode() string {
	if len(v.downNodes) == 0 {
		return ""
	}
	return v.downKey(v.downNodes[0].object.Name)
}

func checkNodes(v *view, out *results) {
	if len(v.nodes) == 0 && v.Status != nil {
		out.about("cluster").add(Warning, "there are no nodes: pods cannot run, and there is no pod network or DNS to check",
			"start an agent: shepherd --mode agent --join")
	}
	for _, n := range v.nodes {
		judgeConditions(v, out, n)
	}
}

func judgeConditions(v *view, out *results, n *node) {
	c, before := out.about(n.subject), len(out.found)
	if n.down {
		lostNode(v, c, n)
	}
	for _, condition := range n.object.Status.Conditions {
		if condition.Type == lbstatus.NodeRestarting && !n.down {
			continue // a restart is a fault only if the agent stays away
		}
		if condition.Type != corev1.NodeReady && condition.Status == corev1.ConditionTrue && (condition.Reason == problemReason || badConditions[condition.Type] != "") {
			cause, remedy := wire.CutRemedy(condition.Message)
			causedBy := v.downKey(n.object.Name)
			if condition.Type == conditionCloned {
				causedBy = "" // its remedy may be the way to bring the node back
			}
			if causedBy == "" && condition.Type == corev1.NodeDiskPressure {
				causedBy = nodeDiskKey(n.object.Name, v.dataDisk(n.object.Name))
			}
			if causedBy == "" && condition.Type == conditionPodNetwork {
				causedBy = v.pathFault().causeFor(n, nodeKey(n.object.Name)+":"+string(condition.Type))
			}
			f := c.variant(string(condition.Type)).causedBy(causedBy).
				quote(Failed, string(condition.Type), cause, cmp.Or(remedy, badConditions[condition.Type], agentLog))
			switch condition.Type {
			case conditionCannotStart:
				f.clue = cannotStartPods{n.object.Name}
			case conditionPodNetwork:
				f.clue = unreachablePods{n.object.Name}
			}
		}
	}
	if len(out.found) == before {
		c.ok("Ready, and no condition reports a problem")
	}
}

// lostNode makes one finding of all the stages, so that its key stays.
func lostNode(v *view, c topic, n *node) {
	state, report := describeLoss(v, n)
	f := c.quote(Failed, state, report, remedyOfLoss(v, n))
	drained := n.object.Spec.Unschedulable && (wire.HealthOf(n.object) != wire.NodeDown || v.since(n.since) < maintenanceTime)
	joining := v.age(n.object) < pendingGrace && n.ready.Status != corev1.ConditionTrue
	f.Planned = v.mayStopNode(n) || drained || joining
	f.machine, f.lost, f.began = n.object.Name, true, lossOfNode(n)
	if n.object.Spec.Unschedulable && n.cordonTime().Before(f.began.notBefore) { // a drain may have taken its pods
		f.began.notBefore = n.cordonTime()
	}
	f.clue, f.advice = n, "bring node "+n.object.Name+" back"
	explainStranded(v, n, f)
	if n.object.Spec.Unschedulable {
		f.Remedy += ". It is cordoned, so when it is back, " + uncordon(n)
	}
	f.Effect = "no pod starts on it, and the cluster has less reserve for the next failure"
	if lasting := lastingLosses(v, n.object.Name); len(lasting) > 0 {
		f.Effect = few(lasting)
	}
}

// describeLoss also returns what the condition Ready says, if that is the evidence.
func describeLoss(v *view, n *node) (state, report string) {
	switch _, shutDown := n.shutdown(); {
	case shutDown:
		return "its machine was shut down", ""
	case wire.VerdictOf(n.object) != wire.Reachable:
		return "unreachable: its machine responds neither to other nodes nor to the servers", ""
	case n.ready.Status == corev1.ConditionTrue:
		return describeSilence(v, n.object), ""
	}
	return "not Ready", n.ready.Message
}

// remedyOfLoss names the power only if nothing has come from the machine.
func remedyOfLoss(v *view, n *node) string {
	const power = "check the machine's power and network; the node returns by itself"
	reachable := wire.VerdictOf(n.object) == wire.Reachable
	switch _, shutDown := n.shutdown(); {
	case shutDown:
		return "power its machine on, unless it is rebooting; the node returns by itself. If the machine is up, " +
			"check its agent " + agentLog
	case reachable && n.ready.Status == corev1.ConditionFalse: // the agent itself reports the problem
		return agentLog
	case hasPower(v, n.object.Name):
		return "its machine is up, so check its firewall, and its agent " + agentLog
	case reachable:
		return "check its agent " + agentLog + ". If you cannot log in, " + power + ifLostForGood(n.object.Name)
	}
	return power + ifLostForGood(n.object.Name)
}

// hasPower reports whether a node's machine has just responded: as a server, or to another node's probe.
func hasPower(v *view, node string) bool {
	for _, s := range v.servers {
		if s.Name == node && (!s.down || s.refuses()) {
			return true
		}
	}
	reached := func(p wire.Probe) bool { return p.Target == node && p.Passed }
	for _, other := range v.nodes {
		if other.responded() && slices.ContainsFunc(other.Node.Peers, reached) {
			return true
		}
	}
	return false
}

// ifLostForGood is the last sentence of the remedy for a machine that does not respond.
func ifLostForGood(machine string) string {
	return ". If the machine is permanently lost, run `sheepctl cluster replace " + machine + " NEW`"
}

func describeSilence(v *view, node *corev1.Node) string {
	switch age := v.Silent[node.Name]; {
	case wire.HealthOf(node) == wire.NodeFrozen:
		return "silent: its agent does not respond, so the machine may be frozen; Services avoid its pods"
	case age > 0:
		return fmt.Sprintf("silent: its agent has sent no heartbeat for %v", age.Round(time.Second))
	}
	return "silent: its agent has stopped its heartbeats"
}
