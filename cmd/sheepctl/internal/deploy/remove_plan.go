package deploy

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
)

// plan says what the removal does and what it costs. added is the number of servers that join first.
func (m *removal) plan(ctx context.Context, added int) error {
	var parts []string
	if m.node != nil {
		parts = append(parts, "node "+m.Node)
	}
	if m.member != nil {
		parts = append(parts, "server "+m.member.Name)
	}
	if len(parts) == 0 {
		m.say("%s has left the cluster already", m.Removal.Name)
		return nil
	}
	what := strings.Join(parts, " and ")
	m.say("will remove %s", what)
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
		if err := m.planQuorum(added); err != nil {
			return err
		}
	}
	if m.node == nil {
		return nil
	}
	return m.planNode(ctx)
}

func (m *removal) planQuorum(added int) error {
	rest := slices.DeleteFunc(slices.Clone(m.cluster.Members), func(s wire.Member) bool { return s.ID == m.ServerID })
	before, after := tolerance(m.cluster.Members, 0), tolerance(rest, added)
	switch {
	case len(rest)+added == 0:
		return fmt.Errorf("%s is the only server, and holds the cluster's state: replace it with another machine, or add servers first", m.member.Name)
	case after < 0:
		return fmt.Errorf("without %s the cluster would lose its quorum: %w. Repair or remove that one first", m.member.Name, healthyVoters(rest...))
	case after < before && m.Successor != "":
		m.cost("until its successor has joined, the cluster survives the loss of %d server(s) instead of %d", after, before)
	case after < before:
		m.cost("with %d server(s) left, the cluster survives the loss of %d instead of %d. To keep that number, use `sheepctl cluster replace`", len(rest), after, before)
	}
	return nil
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
	if err := m.first().get(ctx, "/api/v1/persistentvolumes", &volumes); err != nil {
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
	pods, err := m.pods(ctx)
	if err != nil {
		return err
	}
	var bare, moving, scratch, hostPaths []string
	for _, p := range pods {
		name := p.Namespace + "/" + p.Name
		switch owner := metav1.GetControllerOf(&p); {
		case owner == nil:
			bare = append(bare, name)
		case owner.Kind == "DaemonSet":
			continue
		default:
			moving = append(moving, name)
		}
		if slices.ContainsFunc(p.Spec.Volumes, func(v corev1.Volume) bool { return v.EmptyDir != nil }) {
			scratch = append(scratch, name)
		}
		if path := resource.OwnTies(&p).HostPath; path != "" {
			hostPaths = append(hostPaths, name+" ("+path+")")
		}
	}
	if len(bare) > 0 {
		m.cost("these pods have no controller, so nothing will replace them: %s", some(bare))
	}
	if len(scratch) > 0 && m.host != nil {
		m.cost("these pods lose the data in their emptyDir volumes: %s", some(scratch))
	}
	if len(hostPaths) > 0 && m.host != nil {
		m.cost("the data in the hostPath volumes of these pods stays on %s: %s", m.Node, some(hostPaths))
	}
	if len(moving) > 0 && m.host != nil && !m.drains {
		m.cost("the agent of %s does not respond, so these pods will be stopped without an eviction: %s", m.Node, some(moving))
	}
	if len(moving) > 0 && m.Successor == "" && !slices.ContainsFunc(m.allNodes, func(n corev1.Node) bool { return n.Name != m.Node && !n.Spec.Unschedulable && isReady(n) }) {
		m.cost("no other node takes pods, so these stop until you add one: %s", some(moving))
	}
	return nil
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

// pods lists those of the node that have not finished.
func (m *removal) pods(ctx context.Context) ([]corev1.Pod, error) {
	var list corev1.PodList
	err := m.first().get(ctx, "/api/v1/pods?fieldSelector="+url.QueryEscape("spec.nodeName="+m.Node), &list)
	return slices.DeleteFunc(list.Items, func(p corev1.Pod) bool {
		return p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed
	}), err
}
