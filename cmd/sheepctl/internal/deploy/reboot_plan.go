package deploy

import (
	"cmp"
	"slices"
	"strings"

	"github.com/shepherd-project/shepherd/api/findings"
	"github.com/shepherd-project/shepherd/api/wire"
)

// nodeFacts are what was read of a machine's node for the plan.
type nodeFacts struct {
	findings.Drain
	alone     bool // it is the only node
	responds  bool // its agent
	entrances entrances
	// weakened are the sets that lose their majority, because other members are not Ready.
	weakened []weakenedSet
	// err refuses the reboot. The other fields have what was read before it.
	err error
}

func (f nodeFacts) drains() bool { return f.responds && !f.alone }

// orderReboots returns the machines in their order. It fails if the first server among them cannot have its turn.
func orderReboots(targets []*rebootTarget, status wire.ClusterStatus) ([]*rebootTarget, error) {
	ordered := slices.Clone(targets)
	slices.SortStableFunc(ordered, func(x, y *rebootTarget) int { return x.rank(status) - y.rank(status) })
	for _, t := range ordered {
		if t.server == nil || t.Done {
			continue
		}
		if t.rebooted() { // it may still be starting
			return ordered, nil
		}
		return ordered, mayRestart(t.server, status)
	}
	return ordered, nil
}

// rank puts first what an interrupted run has begun, and a server whose reboot may be its repair. Workers
// then show a bad update before it reaches a server, and the leader hands over only once.
func (t *rebootTarget) rank(status wire.ClusterStatus) int {
	turn := turnOf(cmp.Or(t.server, t.agent), status)
	order := []bool{t.Done, t.rebooted(), turn == turnUnhealthy, !t.At.IsZero(), turn == turnAgent, turn == turnFollower, true}
	if t.isLocal && !t.Done && !t.rebooted() {
		return len(order)
	}
	return slices.Index(order, true)
}

// planReboot says what the reboots cost. With asks, the user must agree to them even if they cost nothing.
func planReboot(targets []*rebootTarget, servers int, asks bool) (p plan, err error) {
	var pending []string
	for _, t := range targets {
		switch {
		case t.Done:
			p.sayOf(t.host.label, "was rebooted by the interrupted run, and is skipped")
			continue
		case t.rebooted():
			p.sayOf(t.host.label, "was rebooted by the interrupted run; its health will be checked")
			continue
		case t.isLocal:
			p.sayOf(t.host.label, "warning: this command runs there, so it goes last. After its reboot, run the command again to finish")
		}
		if t.agent != nil {
			p = append(p, planDrain(t)...)
		}
		if t.planned.err != nil {
			return p, t.planned.err
		}
		if t.server != nil && servers < defaultServers {
			p.cost("with %d server(s), the API is unavailable while %s reboots", servers, t.label)
		}
		pending = append(pending, t.label)
	}
	if asks {
		about(pending, p.outage, "these machines will be rebooted, one at a time: %s")
	} else if len(pending) > 0 {
		p.say("will reboot, one at a time: %s", strings.Join(pending, ", "))
	}
	return p, nil
}

// planDrain says what the reboot costs the node's pods.
func planDrain(t *rebootTarget) (p plan) {
	const undrained = "%[2]s is not drained, because %[3]s. These pods are down during its reboot: %[1]s"
	switch f := t.planned; {
	case f.alone:
		about(f.Pods, p.cost, undrained, t.label, "it is the only node")
	case !f.responds:
		about(f.Pods, p.cost, undrained, t.label, "its agent does not respond")
	default:
		p = planEvictions(t.agent.name(), f.Drain)
		about(f.Staying(), p.outage, "these pods need a local volume of %[2]s, or fit no other node. "+
			"They run until it shuts down, and are down until it is back: %[1]s", t.label)
		p = append(p, planEntrances(t.agent.name(), f.entrances)...)
		for _, w := range f.weakened {
			p.cost("%s during the reboot of %s", w, t.label)
		}
	}
	return p
}
