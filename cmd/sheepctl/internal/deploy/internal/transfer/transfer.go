// Package transfer gives what old nodes had to the agents that follow them, in a restore or a replacement.
//
//	transfer.go  settings, labels, taints, and workloads that name a node
//	plan.go      what the user is told first
//	volumes.go   which local volumes there are, and where their directories are
//	pin.go       their moves to the heirs
//	later.go     copies that may be newer than their backups
//	handovers.go the record of those moves, for a later restore that lacks the heirs
//	fill.go      their data from the backups
//	judge.go     what has become of each
//	replicas.go  replicated volumes that have lost a copy
//	members.go   the volumes of a set's members
//	copy.go      local volumes from a machine that still runs
//	images.go    imported images
//	sites.go     names that lead to old machines, and requests to the sites
//	evidence.go  the wait for all of that
package transfer

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/volume/members"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/install"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/objects"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/session"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/succession"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/volumes"
)

// Transfer is the hand-over to a set of heirs. Each step reads the cluster and does what is missing, so it can be repeated.
type Transfer struct {
	*session.Connection
	Heirs map[string]*machine.Service // by the name of the old node
	// Keepers are the other nodes whose volumes a restore checks. One without SSH access has a nil service.
	Keepers map[string]*machine.Service

	Claims map[string]*Outcome // by "namespace/name"; see Of

	// HasAsked reports whether a restore has read a node's disks. It is nil in other commands.
	HasAsked func(node string) bool

	Members MemberData
	Filled  []volumebackup.Backup // those that this run has asked for

	Missing []string // what has failed
	Lost    []string // what was announced as a loss
}

func New(r *session.Connection) *Transfer {
	return &Transfer{Connection: r, Heirs: map[string]*machine.Service{}, Keepers: map[string]*machine.Service{},
		Claims: map[string]*Outcome{}, Members: MemberData{Lost: map[string]bool{}}}
}

// Outcome is what this run has found out about one claim's volume, and what it has done with it.
type Outcome struct {
	Absent   bool  // it had no directory
	Unfilled bool  // it will not get its data
	Refused  error // why it is not being filled

	Later     *volumemove.Choice // set if it may have newer data than its backup
	Undecided *members.Set       // its set, if the operator must choose

	backup   *volumebackup.Backup // the newest, if it has one
	offer    string               // what OfferEarlierBackup has said
	failures int                  // of its fill before this run
}

// Of returns a claim's outcome, which begins empty. Volumes without a claim share one: they are never filled.
func (x *Transfer) Of(claim string) *Outcome {
	if x.Claims[claim] == nil {
		x.Claims[claim] = &Outcome{}
	}
	return x.Claims[claim]
}

// Successors has the new name of each old node.
func (x *Transfer) Successors() map[string]string { return successorsOf(x.Heirs) }

func successorsOf(heirs map[string]*machine.Service) map[string]string {
	names := map[string]string{}
	for old, s := range heirs {
		names[old] = s.Name()
	}
	return names
}

// Inherit gives a new service the settings of an old one, unless the user gives others.
func Inherit(ctx context.Context, in *install.Installer, s *machine.Service, from string, old layout.Settings, sameAddress bool) error {
	b := bequest{from: from, settings: old, sameAddress: sameAddress, toFirst: s == in.First()}
	offered, given := b.offeredTo(s), machine.Merged(s.Kept, s.Host.Wanted[s.Role])
	var absent []string
	for _, key := range succession.Files(offered) {
		if given[key] != nil {
			continue
		}
		file, err := machine.Query(ctx, s.Host, remote.Stat, offered.Get(key))
		if err != nil {
			return err
		}
		if !file.Exists {
			absent = append(absent, key)
		}
	}
	p, settings := planBequest(s, b, absent)
	in.Show(p)
	s.Kept = machine.Merged(settings, s.Kept)
	return nil
}

func (x *Transfer) GiveRole(ctx context.Context, old string, role succession.Role) error {
	return x.PatchNode(ctx, x.Heirs[old].Name(), role.Patch)
}

func (x *Transfer) Workloads(ctx context.Context) (all []succession.Workload, err error) {
	for _, kind := range slices.Sorted(maps.Keys(succession.Kinds)) {
		list, err := machine.ListOf[succession.Workload](ctx, x.First(), "/apis/"+succession.Kinds[kind]+"/"+kind+"s")
		if err != nil {
			return nil, err
		}
		for _, w := range list {
			w.Kind = kind
			all = append(all, w)
		}
	}
	return all, nil
}

// Repin changes the pod templates that name an old node.
func (x *Transfer) Repin(ctx context.Context) error {
	return x.RepinSome(ctx, x.Successors(), func(*succession.Workload) bool { return true })
}

func (x *Transfer) RepinSome(
	ctx context.Context, successors map[string]string, which func(*succession.Workload) bool,
) error {
	workloads, err := x.Workloads(ctx)
	if err != nil {
		return err
	}
	for _, w := range workloads {
		patch := w.Repin(successors)
		if patch == nil || !which(&w) {
			continue
		}
		path := fmt.Sprintf("/apis/%s/namespaces/%s/%ss/%s", succession.Kinds[w.Kind], w.Metadata.Namespace, w.Kind, w.Metadata.Name)
		if err := x.First().Patch(ctx, path, patch); err != nil {
			x.Missing = append(x.Missing, fmt.Sprintf("%s still names an old node: %v", w.Name(), err))
			continue
		}
		x.Say("%s now names the new node", w.Name())
		if err := x.dropWaitingPods(ctx, &w, successors); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// dropWaitingPods deletes a workload's pods that wait for an old node. A StatefulSet would not replace them.
func (x *Transfer) dropWaitingPods(ctx context.Context, w *succession.Workload, successors map[string]string) error {
	path := objects.PodsIn(w.Metadata.Namespace)
	pods, err := machine.ListOf[corev1.Pod](ctx, x.First(), path)
	for _, pod := range pods {
		if pod.Spec.NodeName != "" || !w.Owns(pod) || !succession.NamesOldNode(&pod.Spec, successors) {
			continue
		}
		options := metav1.NewPreconditionDeleteOptions(string(pod.UID))
		err := x.First().Call(ctx, http.MethodDelete, path+"/"+pod.Name, options, nil)
		if machine.UnlessAbsent(err) != nil && !apierrors.IsConflict(err) {
			return err
		}
	}
	return err
}

func (x *Transfer) AgentAPI() volumes.Agents { return volumes.Agents{Get: x.First().Get} }

// Measurer returns a claimdata.Waiting.Measure. It asks an agent only if the cluster runs.
func (x *Transfer) Measurer(ctx context.Context, hasCluster bool) func(volumemove.Place) int64 {
	return func(place volumemove.Place) int64 {
		if s := x.Hosts.AgentOf(place.Node); s != nil {
			bytes, _ := machine.Query(ctx, s.Host, remote.Measure, VolumeDirOn(s)+"/"+place.Volume) // 0 stands for unknown
			return bytes
		}
		if hasCluster {
			return x.AgentAPI().Measure(ctx, place)
		}
		return 0
	}
}
