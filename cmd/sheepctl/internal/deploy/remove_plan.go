package deploy

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/findings"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
)

// plan says what the removal does and what it costs. added is the number of servers that join first.
func (m *removal) plan(ctx context.Context, added int) error {
	switch {
	case m.node != nil && m.member != nil:
		m.say("will remove node %s and server %s", m.Node, m.member.Name)
	case m.node != nil:
		m.say("will remove node %s", m.Node)
	case m.member != nil:
		m.say("will remove server %s", m.member.Name)
	default:
		m.say("%s has left the cluster already", m.Removal.Name)
		return nil
	}
	m.drains = m.agentResponds(ctx)
	if m.host == nil && (m.drains || m.member != nil && m.member.Healthy) {
		return fmt.Errorf("%w\n%s still works in the cluster, but cannot be stopped over SSH. Repair the access, name it as USER@HOST, or switch the machine off", m.whyNot, m.Removal.Name)
	}
	if m.Offline = m.host == nil; m.Offline {
		m.say("%v", m.whyNot)
		m.cost("%s will be removed as permanently lost. Make sure that its old system is off, or its pods may run twice", m.Removal.Name)
		if m.node != nil {
			m.cost("the agent join tokens will be revoked, so that %s cannot come back by itself. Other nodes are not affected", m.Removal.Name)
		}
	}
	if m.member != nil {
		warning, err := QuorumWithout(*m.member, m.cluster.Members, added)
		switch {
		case err != nil:
			return err
		case warning != "" && m.Successor != "":
			m.cost("until its successor has joined, %s", warning)
		case warning != "":
			m.cost("%s. To avoid that, use `sheepctl cluster replace`", warning)
		}
	}
	if m.node == nil {
		return nil
	}
	return m.planNode(ctx)
}

// QuorumWithout says what the removal of a server costs, after others were added. It fails if that is the quorum.
func QuorumWithout(gone wire.Member, members []wire.Member, added int) (warning string, err error) {
	rest := slices.DeleteFunc(slices.Clone(members), func(s wire.Member) bool { return s.ID == gone.ID })
	before, after := tolerance(members, 0), tolerance(rest, added)
	switch {
	case len(rest)+added == 0:
		return "", fmt.Errorf("%s is the only server, and holds the cluster's state: replace it with another machine, or add servers first", gone.Name)
	case after < 0:
		return "", fmt.Errorf("without %s the cluster would lose its quorum: %w. Repair or remove that one first", gone.Name, healthyVoters(rest...))
	case after >= before:
		return "", nil
	case after == 0:
		warning = ", so no failure at all"
	}
	return fmt.Sprintf("with %d server(s) left, the cluster survives the loss of %d instead of %d%s", len(rest), after, before, warning), nil
}

// tolerance is how many more servers may fail. It is negative without a quorum.
func tolerance(members []wire.Member, added int) int {
	voters, healthy := added, added
	for _, m := range members {
		if m.Role != wire.RoleNonvoter {
			if voters++; m.Healthy {
				healthy++
			}
		}
	}
	return healthy - (voters/2 + 1)
}

func (m *removal) planNode(ctx context.Context) error {
	var volumes corev1.PersistentVolumeList
	if err := m.first().get(ctx, volumesPath, &volumes); err != nil {
		return err
	}
	if claims := soleCopies(m.Node, volumes.Items); len(claims) > 0 {
		m.cost("%s has the only up-to-date copy of these replicated volumes: %s. To keep their data, wait until `sheepctl volume list` shows two", m.Node, some(claims))
	}
	if m.replacing { // the successor gets those of the local class
		volumes.Items = slices.DeleteFunc(volumes.Items, func(v corev1.PersistentVolume) bool { return resource.IsLocalData(&v) })
	}
	if local := claimsOn(m.Node, volumes.Items); len(local) > 0 && m.host == nil {
		m.cost("the data of these volumes is lost with %s: %s. Their pods stay Pending until you delete the claims", m.Node, some(local))
	} else if len(local) > 0 {
		m.cost("the data of these volumes stays on %s, and no other node has a copy: %s. It is in %s/local-volumes. Their pods stay Pending until %[1]s returns, or until you delete the claims",
			m.Node, some(local), m.host.services[layout.Agent].dataDir())
	}
	d, err := m.drainOf(ctx, m.Node)
	if m.host == nil { // the rest is lost already
		d = findings.Drain{Unowned: d.Unowned, Stranded: d.Stranded}
	}
	m.show(planEvictions(m.Node, d))
	about(d.HostPath, m.cost, "the data in the hostPath volumes of these pods stays on %[2]s: %[1]s", m.Node)
	if !m.drains {
		about(d.Pods, m.cost, "the agent of %[2]s does not respond, so these pods will be stopped without an eviction: %[1]s", m.Node)
	}
	takesPods := func(n corev1.Node) bool { return n.Name != m.Node && !n.Spec.Unschedulable && isReady(n) }
	if m.Successor == "" && slices.ContainsFunc(m.allNodes, takesPods) {
		about(d.Stranded, m.outage, "no other node can take these pods, so they stay Pending: %s")
	} else if m.Successor == "" {
		about(d.Stranded, m.cost, "no other node takes pods, so these stop until you add one: %s")
	}
	if err != nil || !m.drains {
		return err
	}
	e := m.entrancesOf(ctx, m.node)
	m.show(planEntrances(m.Node, e))
	return e.err
}

// claimsOn names the claims whose volumes exist only on the node, or the volumes that have none.
func claimsOn(node string, volumes []corev1.PersistentVolume) (names []string) {
	for _, v := range volumes {
		switch ref := v.Spec.ClaimRef; {
		case !pinnedTo(node, v):
		case ref != nil:
			names = append(names, ref.Namespace+"/"+ref.Name)
		default:
			names = append(names, v.Name)
		}
	}
	return names
}

// pinnedTo accepts any key, because node-local CSI drivers have topology keys of their own.
func pinnedTo(node string, v corev1.PersistentVolume) bool {
	a := v.Spec.NodeAffinity
	return a != nil && a.Required != nil && len(a.Required.NodeSelectorTerms) == 1 &&
		slices.ContainsFunc(a.Required.NodeSelectorTerms[0].MatchExpressions, func(r corev1.NodeSelectorRequirement) bool {
			return r.Operator == corev1.NodeSelectorOpIn && slices.Equal(r.Values, []string{node})
		})
}
