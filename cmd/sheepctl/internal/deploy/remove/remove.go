// Package remove is `sheepctl cluster remove` and `sheepctl cluster replace`. A replacement is a removal with a successor,
// so it has all the checks and steps of a removal.
package remove

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/drain"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/install"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/objects"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/session"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/kubeconfig"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/pending"
	volumeclient "github.com/shepherd-project/shepherd/cmd/sheepctl/internal/volumes"
)

// Options add to those of the session, for Run and Replace.
type Options struct {
	// Name is that of a node or server, or the machine as ssh knows it.
	Name string
	// Kubeconfigs are the user's files. Replace adds the new server to the first.
	Kubeconfigs []string
	// WholeMachine says that the user has chosen to remove the machine, even if it has a server. Only Run needs it.
	WholeMachine bool
}

// removal is one machine on its way out.
type removal struct {
	*session.Connection
	finder    *session.Finder
	described *session.Description
	removals  *session.Removals

	Options
	departure
	weakened []drain.WeakenedSet // as the plan has said
	found    *machine.Host       // where SSH leads for it, unless that is another member
}

func newRemoval(run *session.Session, options Options) *removal {
	return &removal{Connection: run.Connection, finder: run.Finder, described: run.Description, removals: run.Removals, Options: options}
}

// departure is what is known of a machine that is to leave.
type departure struct {
	pending.Removal
	replacing bool
	// copiesKept says that a successor can get the local volumes of deleted claims.
	copiesKept bool

	host     *machine.Host // nil if SSH does not lead to it, or if it has been reinstalled
	whyNot   error         // why host is nil
	member   *wire.Member  // nil if it has no server, or not any more
	node     *corev1.Node  // likewise
	allNodes []corev1.Node
	drains   bool // its agent responds
}

// Run takes a machine out of the cluster, whether it still responds or not.
func Run(ctx context.Context, o session.Options, options Options) error {
	run := o.Begin()
	m := newRemoval(run, options)
	plan := func(ctx context.Context) error {
		if m.First().Host == m.host {
			return fmt.Errorf("%s is the only server that responds to SSH, and another must stay: list one that does. "+
				"To move a cluster to another machine, use `sheepctl cluster replace`", m.host.Label)
		}
		m.Successor = ""
		if m.Interactive && !m.Yes && !m.DryRun {
			m.Outage("this removes the whole machine %s", m.Removal.Name)
		}
		return m.plan(ctx, 0)
	}
	return run.Execute(ctx, session.Command{NeedsLeader: true, StoppedAt: m.stoppedAt, Leaving: m.leavingHost,
		Choose: []session.Step{m.find, m.confirmScope},
		Plan:   []session.Step{plan},
		Act:    []session.Step{m.save, m.takeOut, m.eraseCredentials, m.finish, m.report},
	})
}

// confirmScope keeps the name of a server from meaning its whole machine, unless the user says so.
func (m *removal) confirmScope(ctx context.Context) error {
	isInCluster := m.member != nil || m.node != nil
	if m.WholeMachine || m.ServerID == "" || !isInCluster {
		return nil
	}
	name := m.Removal.Name
	if !m.Interactive {
		return NeedsScope(name, m.member != nil)
	}
	defer m.Enter(m.Enter(""))
	question := fmt.Sprintf("%s is or was a server, which --server-only removes alone. Remove its whole machine, as --machine does?", name)
	return m.AskUser(ctx, question)
}

// NeedsScope refuses the name of a server without a flag that says what to remove.
func NeedsScope(name string, isMember bool) error {
	if !isMember {
		return fmt.Errorf("server %s was removed already, which is all that --server-only does. "+
			"Give --machine to remove its node too", name)
	}
	return fmt.Errorf("%s is a server: give --server-only to remove only the server, "+
		"or --machine to remove the whole machine with its node", name)
}

func (m *removal) leavingHost() *machine.Host { return m.host }

// plan says what the removal does and what it costs. added is the number of servers that join first.
func (m *removal) plan(ctx context.Context, added int) error {
	m.drains = m.agentResponds(ctx)
	if m.node != nil || m.member != nil { // else the record of an earlier run stands
		m.Offline = m.host == nil
	}
	p, err := planRemoval(m.departure, m.Cluster.Members, added)
	m.Show(p)
	if err != nil {
		return err
	}
	m.planErasure()
	if m.node == nil {
		return nil
	}
	volumes, err := machine.ListOf[corev1.PersistentVolume](ctx, m.First(), objects.VolumesPath)
	if err != nil {
		return err
	}
	if err := volumeclient.CheckDeparture(m.Node, m.replacing, volumes); err != nil && m.drains {
		return err
	}
	evictions, err := drain.Of(ctx, m.Connection, m.Node)
	m.Show(planNodeRemoval(m.departure, volumes, evictions))
	if err != nil || !m.drains {
		return err
	}
	if m.weakened, err = drain.WeakenedWithout(ctx, m.Connection, m.Node); err != nil {
		return err
	}
	for _, w := range m.weakened {
		m.Cost("%s without %s", w, m.Node)
	}
	e := drain.EntrancesOf(ctx, m.Connection, m.node)
	m.Show(drain.PlanEntrances(m.Node, e))
	return e.Err
}

func (m *removal) report(context.Context) error {
	m.Say("%s is removed; the cluster has %d server(s) and %d node(s)", m.Removal.Name, len(m.Cluster.Members), len(m.allNodes))
	if n := len(m.Cluster.Members); n%2 == 0 && m.ServerID != "" {
		m.Say("warning: %d servers survive no more failures than %d; add one with `sheepctl cluster up`", n, n-1)
	}
	if m.FileName != "" {
		m.Say("delete %s from %s; until then, `sheepctl cluster up` leaves it out", m.Removal.Name, m.FileName)
	}
	return nil
}

func (m *removal) stoppedAt() string {
	return fmt.Sprintf("The removal of %s is not finished, and its node may be cordoned. "+
		"To keep the machine, list it in `sheepctl cluster up --add-removed`, which says what else to do", m.Removal.Name)
}

// takeOut does what is left of the removal. The machine keeps its data until the cluster has let
// it go, because a repeated run recognizes it by that.
func (m *removal) takeOut(ctx context.Context) error {
	return session.Steps(ctx, m.drain, m.removeServer, m.stopServices, m.releaseVolumes, m.deleteNode, m.setAside)
}

// leaving lists the services of the machine that are to go.
func (m *removal) leaving() (list []*machine.Service) {
	if m.host == nil {
		return nil
	}
	if s := m.host.Services[layout.Agent]; s.Member() && s.Name() == m.Node && (m.node != nil || !m.hasNode(m.Node)) {
		list = append(list, s)
	}
	server := m.host.Services[layout.Server]
	isNamed := server.Member() && server.Joined.ID == m.ServerID
	hasLeft := server.Member() && !m.hasMember(server.Joined.ID)
	if server.Damaged != nil || isNamed || hasLeft {
		list = append(list, server)
	}
	return list
}

func (m *removal) hasMember(id string) bool {
	return slices.ContainsFunc(m.Cluster.Members, func(s wire.Member) bool { return s.ID == id })
}

func (d *departure) hasNode(name string) bool {
	return slices.ContainsFunc(d.allNodes, func(n corev1.Node) bool { return n.Name == name })
}

// agentResponds reports whether the node can stop its pods in order.
func (m *removal) agentResponds(ctx context.Context) bool {
	agentIsStopped := m.host != nil && m.host.Services[layout.Agent].Running == ""
	if m.node == nil || agentIsStopped {
		return false
	}
	ping := func() error { return m.Ping(ctx, m.Node) }
	if m.host == nil {
		return wire.VerdictOf(m.node) == wire.Reachable && ping() == nil
	}
	return m.Await(ctx, min(m.Timeout, 30*time.Second), 1, ping) == nil
}

// drain evicts the pods, which respects PodDisruptionBudgets.
func (m *removal) drain(ctx context.Context) error {
	if m.host == nil || !m.drains {
		return nil
	}
	if err := drain.AwaitMajorities(ctx, m.Connection, m.Node, m.Node, m.weakened); err != nil {
		return err
	}
	m.Say("draining node %s", m.Node)
	errCordon := drain.Cordon(ctx, m.Connection, m.Node, "sheepctl", true)
	d, err := drain.Of(ctx, m.Connection, m.Node)
	if err := cmp.Or(errCordon, err); err != nil {
		return err
	}
	if err := drain.GiveUpHostPaths(ctx, m.Connection, d.HostPath); err != nil {
		return err
	}
	if err := drain.Evict(ctx, m.Connection, m.Node, d.Pods); err != nil {
		return fmt.Errorf("the drain did not finish: %w", err)
	}
	// CSI volumes are unstaged after their pods are gone. Those of DaemonSets stay, for releaseVolumes.
	_ = m.Await(ctx, min(m.Timeout, 30*time.Second), 1, func() error {
		node, err := m.ReadNode(ctx, m.Node)
		if err != nil || len(node.Status.VolumesInUse) == 0 {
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
	m.Say("removing server %s", m.member.Name)
	first := m.First()
	err := m.Await(ctx, min(m.Timeout, time.Minute), 1, func() error {
		status, err := first.Status(ctx)
		if err == nil && status.Leader == m.member.Name {
			err = first.Post(ctx, wire.PathTransfer, wire.TransferRequest{})
		}
		if err != nil {
			return err
		}
		return m.requestRemoval(ctx)
	})
	if err == nil {
		m.member = nil
	}
	return err
}

// FollowTimeout is how long a removal waits for the nodes to learn of a server that stays. The agents of earlier
// releases ask once a minute.
const FollowTimeout = 90 * time.Second

// requestRemoval repeats its request while the server waits for nodes, and returns any other refusal.
func (m *removal) requestRemoval(ctx context.Context) (refusal error) {
	var response wire.MemberResponse
	request := wire.MemberRequest{Name: m.ServerID, LeavingNode: m.Node}
	err := m.Await(ctx, min(m.Timeout, FollowTimeout), 1, func() error {
		refusal = m.First().Call(ctx, http.MethodPost, wire.PathRemove, request, &response)
		if status, ok := errors.AsType[*apierrors.StatusError](refusal); ok && status.ErrStatus.Code == http.StatusTooEarly {
			m.SayOnce("waiting until the nodes have learned of a server that stays")
			return refusal
		}
		return nil
	})
	if response.Warning != "" {
		m.Say("warning: %s", input.Printable(response.Warning))
	}
	return cmp.Or(err, refusal)
}

func (m *removal) stopServices(ctx context.Context) error {
	for _, s := range m.leaving() {
		if err := s.Stop(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (m *removal) releaseVolumes(ctx context.Context) error {
	if m.node == nil {
		return nil
	}
	return drain.ReleaseVolumes(ctx, m.Connection, m.Node)
}

// deleteNode revokes the node's key. A machine that could not be stopped would then join again
// with its token, so the tokens are revoked first.
func (m *removal) deleteNode(ctx context.Context) error {
	if m.node == nil {
		return nil
	}
	first := m.First()
	if m.Offline {
		self, err := first.In(m.Cluster)
		if err == nil { // the server that is asked replaces its token file at once
			err = first.Post(ctx, self.Address+wire.PathRotateToken, wire.RotateTokenRequest{Role: "agent"})
		}
		if err != nil {
			return err
		}
	}
	return drain.DeleteNode(ctx, m.Connection, m.node)
}

func (m *removal) setAside(ctx context.Context) error {
	for _, s := range m.leaving() {
		var err error
		if m.Successor != "" && machine.Listed(s) { // the machine is its own successor
			err = install.Reset(ctx, s)
		} else {
			err = s.SetAside(ctx, false)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (m *removal) save(ctx context.Context) error {
	return m.First().Overwrite(ctx, objects.ConfigMapsPath, m.ConfigMap())
}

// finish checks the result, and updates the kubeconfig and the record.
func (m *removal) finish(ctx context.Context) error {
	if err := m.Await(ctx, m.Timeout, 1, func() error { return m.readState(ctx) }); err != nil {
		return err
	}
	if m.member != nil || m.node != nil {
		return fmt.Errorf("%s is in the cluster again: stop Shepherd on that machine", m.Removal.Name)
	}
	if err := kubeconfig.ForgetServers(m.Kubeconfigs, m.First().Joined.ClusterID, m.Cluster.Members, m.Endpoint, m.Say); err != nil {
		return err
	}
	m.Finished = true
	return m.save(ctx)
}
