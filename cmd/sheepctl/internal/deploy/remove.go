package deploy

import (
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/pending"
)

// RemoveOptions add to Options, for Remove and Replace.
type RemoveOptions struct {
	// Name is that of a node or server, or the machine as ssh knows it.
	Name string
	// Members are the servers of the kubeconfig's cluster, if the user has listed no machines.
	Members []wire.Member
	// Kubeconfigs are the user's files. Replace adds the new server to the first.
	Kubeconfigs []string

	replacing bool
}

// removal is one machine on its way out.
type removal struct {
	*up
	RemoveOptions
	pending.Removal

	host     *host        // nil if SSH does not lead to it, or if it has been reinstalled
	whyNot   error        // why host is nil
	member   *wire.Member // nil if it has no server, or not any more
	node     *corev1.Node // likewise
	allNodes []corev1.Node
	drains   bool // its agent responds
}

// Remove takes a machine out of the cluster, whether it still responds or not.
func Remove(ctx context.Context, o Options, options RemoveOptions) error {
	return o.withRemoval(ctx, options, func(m *removal) error {
		if m.first().host == m.host {
			return unchanged(fmt.Errorf("%s is the only server that responds to SSH, and another must stay: list one that does. To move a cluster to another machine, use `sheepctl cluster replace`", m.host.label))
		}
		m.Successor = ""
		if err := m.plan(ctx, 0); err != nil {
			return unchanged(err)
		}
		if err := m.confirm(ctx); err != nil {
			return unchanged(err)
		}
		if m.DryRun {
			m.say("dry run: all checks passed, nothing was changed")
			return nil
		}
		if err := steps(ctx, m.save, m.takeOut, m.finish); err != nil {
			return unfinished(err)
		}
		m.say("%s is removed; the cluster has %d server(s) and %d node(s)", m.Removal.Name, len(m.cluster.Members), len(m.allNodes))
		if n := len(m.cluster.Members); n%2 == 0 && m.ServerID != "" {
			m.say("warning: %d servers survive no more failures than %d; add one with `sheepctl cluster up`", n, n-1)
		}
		if m.file != "" {
			m.say("delete %s from %s; until then, `sheepctl cluster up` leaves it out", m.Removal.Name, m.file)
		}
		return nil
	})
}

func steps(ctx context.Context, list ...func(context.Context) error) error {
	for _, step := range list {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

// takeOut does what is left of the removal. The machine keeps its data until the cluster has let
// it go, because a repeated run recognizes it by that.
func (m *removal) takeOut(ctx context.Context) error {
	return steps(ctx, m.drain, m.removeServer, m.stopServices, m.releaseVolumes, m.deleteNode, m.setAside)
}

// leaving lists the services of the machine that are to go.
func (m *removal) leaving() (list []*service) {
	if m.host == nil {
		return nil
	}
	if s := m.host.services[layout.Agent]; s.member() && s.name() == m.Node && (m.node != nil || !m.hasNode(m.Node)) {
		list = append(list, s)
	}
	if s := m.host.services[layout.Server]; s.damaged != nil || s.member() && (s.joined.ID == m.ServerID || !m.hasMember(s.joined.ID)) {
		list = append(list, s)
	}
	return list
}

func (m *removal) hasMember(id string) bool {
	return slices.ContainsFunc(m.cluster.Members, func(s wire.Member) bool { return s.ID == id })
}

func (m *removal) hasNode(name string) bool {
	return slices.ContainsFunc(m.allNodes, func(n corev1.Node) bool { return n.Name == name })
}

// agentResponds reports whether the node can stop its pods in order.
func (m *removal) agentResponds(ctx context.Context) bool {
	if m.node == nil || m.host != nil && m.host.services[layout.Agent].running == "" {
		return false
	}
	ping := func() error { return m.first().get(ctx, "/api/v1/nodes/"+m.Node+"/proxy/healthz", nil) }
	if m.host == nil {
		return wire.VerdictOf(m.node) == wire.Reachable && ping() == nil
	}
	return m.await(ctx, min(m.Timeout, 30*time.Second), 1, ping) == nil
}

// drain evicts the pods, which respects PodDisruptionBudgets.
func (m *removal) drain(ctx context.Context) error {
	if m.host == nil || !m.drains {
		return nil
	}
	m.say("draining node %s", m.Node)
	first := m.first()
	err := first.host.do(ctx, nil, `"$@" 2>&1 || { echo "the drain did not finish" >&2; exit 1; }`,
		first.command("drain", m.Node, "--ignore-daemonsets", "--delete-emptydir-data", "--force", "--timeout="+m.Timeout.String())...)
	if err != nil {
		return fmt.Errorf("%w\nNode %s is cordoned. To keep it, run `sheepctl uncordon %[2]s` and `sheepctl cluster up --add-removed`", err, m.Node)
	}
	// CSI volumes are unstaged after their pods are gone. Those of DaemonSets stay, for releaseVolumes.
	_ = m.await(ctx, min(m.Timeout, 30*time.Second), 1, func() error {
		var node corev1.Node
		if err := first.get(ctx, "/api/v1/nodes/"+m.Node, &node); err != nil || len(node.Status.VolumesInUse) == 0 {
			return err
		}
		return fmt.Errorf("node %s still uses %d CSI volume(s)", m.Node, len(node.Status.VolumesInUse))
	})
	return ctx.Err()
}

// removeServer relies on the leader, which refuses a removal that would cost the quorum.
func (m *removal) removeServer(ctx context.Context) error {
	if m.member == nil {
		return nil
	}
	m.say("removing server %s", m.member.Name)
	first := m.first()
	err := m.await(ctx, min(m.Timeout, time.Minute), 1, func() error {
		status, err := first.status(ctx)
		if err == nil && status.Leader == m.member.Name {
			err = first.run(ctx, "cluster", "transfer")
		}
		if err != nil {
			return err
		}
		return first.run(ctx, "cluster", "remove", m.ServerID)
	})
	if err == nil {
		m.member = nil
	}
	return err
}

func (m *removal) stopServices(ctx context.Context) error {
	for _, s := range m.leaving() {
		if err := s.stop(ctx); err != nil {
			return err
		}
	}
	return nil
}

// releaseVolumes lets CSI volumes move. Once the Node is deleted, nothing could say any more that
// its machine has stopped writing to them.
func (m *removal) releaseVolumes(ctx context.Context) error {
	if m.node == nil {
		return nil
	}
	first, tainted := m.first(), false
	return m.await(ctx, m.Timeout, 1, func() error {
		held, err := m.heldVolumes(ctx)
		if err != nil || len(held) == 0 {
			return err
		}
		if !tainted {
			m.say("declaring node %s out of service, so that its CSI volumes can move", m.Node)
			if err := first.run(ctx, "taint", "node", m.Node, corev1.TaintNodeOutOfService+"=nodeshutdown:NoExecute", "--overwrite"); err != nil {
				return err
			}
			tainted = true
		}
		return fmt.Errorf("node %s still holds the volumes %s; see `sheepctl doctor`", m.Node, some(held))
	})
}

// heldVolumes lists the CSI volumes that are attached to the node, or claimed by its pods.
func (m *removal) heldVolumes(ctx context.Context) (held []string, err error) {
	var attachments storagev1.VolumeAttachmentList
	var volumes corev1.PersistentVolumeList
	pods, err := m.pods(ctx)
	if err == nil {
		err = m.first().get(ctx, "/api/v1/persistentvolumes", &volumes)
	}
	if err != nil || !slices.ContainsFunc(volumes.Items, func(v corev1.PersistentVolume) bool { return v.Spec.CSI != nil }) {
		return nil, err
	}
	if err := m.first().get(ctx, "/apis/storage.k8s.io/v1/volumeattachments", &attachments); err != nil {
		return nil, err
	}
	for _, v := range volumes.Items {
		attached := slices.ContainsFunc(attachments.Items, func(a storagev1.VolumeAttachment) bool {
			name := a.Spec.Source.PersistentVolumeName
			return a.Spec.NodeName == m.Node && a.DeletionTimestamp == nil && name != nil && *name == v.Name
		})
		if v.Spec.CSI != nil && (attached || slices.ContainsFunc(pods, func(p corev1.Pod) bool { return claims(p, v) && !staysOutOfService(p) })) {
			held = append(held, v.Name)
		}
	}
	return held, nil
}

func claims(pod corev1.Pod, v corev1.PersistentVolume) bool {
	ref := v.Spec.ClaimRef
	return ref != nil && ref.Namespace == pod.Namespace && slices.ContainsFunc(pod.Spec.Volumes, func(own corev1.Volume) bool {
		return own.PersistentVolumeClaim != nil && own.PersistentVolumeClaim.ClaimName == ref.Name
	})
}

func staysOutOfService(pod corev1.Pod) bool {
	return pod.DeletionTimestamp == nil && slices.ContainsFunc(pod.Spec.Tolerations, func(t corev1.Toleration) bool {
		return (t.Key == "" || t.Key == corev1.TaintNodeOutOfService) && t.Effect != corev1.TaintEffectNoSchedule && t.TolerationSeconds == nil
	})
}

// deleteNode revokes the node's key. A machine that could not be stopped would then join again
// with its token, so the tokens are revoked first.
func (m *removal) deleteNode(ctx context.Context) error {
	if m.node == nil {
		return nil
	}
	first := m.first()
	if m.Offline {
		self, err := first.in(m.cluster)
		if err == nil { // the server that is asked replaces its token file at once
			err = first.run(ctx, "cluster", "rotate-token", "agent", "--server=https://"+self.Address)
		}
		if err != nil {
			return err
		}
	}
	m.say("deleting node %s", m.Node)
	return first.run(ctx, "delete", "node", m.Node, "--ignore-not-found", "--timeout="+m.Timeout.String())
}

func (m *removal) setAside(ctx context.Context) error {
	for _, s := range m.leaving() {
		var err error
		if m.Successor != "" && listed(s) { // the machine is its own successor
			err = s.reset(ctx)
		} else {
			err = s.setAside(ctx, false)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (m *removal) save(ctx context.Context) error { return m.saveRemoval(ctx, m.Removal) }

// finish checks the result, and updates the kubeconfig and the record.
func (m *removal) finish(ctx context.Context) error {
	if err := m.await(ctx, m.Timeout, 1, func() error { return m.readState(ctx) }); err != nil {
		return err
	}
	if m.member != nil || m.node != nil {
		return fmt.Errorf("%s is in the cluster again: stop Shepherd on that machine", m.Removal.Name)
	}
	if err := ForgetServers(m.Kubeconfigs, m.first().joined.ClusterID, m.cluster.Members, m.Endpoint, m.say); err != nil {
		return err
	}
	m.Finished = true
	return m.save(ctx)
}
