package deploy

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/members"
	"github.com/shepherd-project/shepherd/api/volumebackup"
	"github.com/shepherd-project/shepherd/api/volumemove"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/succession"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/volumes"
)

// transfer gives what old nodes had to the agents that follow them, for Restore and Replace. Each step
// reads the cluster and does what is missing, so it can be repeated.
//
//	transfer.go           settings, labels, taints, and workloads that name a node
//	transfer_plan.go      what the user is told first
//	transfer_volumes.go   local volumes from their backups
//	transfer_members.go   the volumes of a set's members
//	transfer_copy.go      local volumes from a machine that still runs
//	transfer_images.go    imported images
//	transfer_sites.go     names that lead to old machines, and requests to the sites
//	transfer_evidence.go  the wait for all of that
type transfer struct {
	*run
	heirs map[string]*service // by the name of the old node
	// keepers are the other nodes whose volumes a restore checks. One without SSH access has a nil service.
	keepers map[string]*service

	backups  map[string]volumebackup.Backup // by claim
	failures map[string]int                 // of each volume's fill before this run
	refused  map[string]error               // why a volume is not being filled
	absent   map[string]bool                // the claims that had no directory
	unfilled map[string]bool                // the claims that will not get their data

	// hasAsked reports whether a restore has read a node's disks. It is nil in other commands.
	hasAsked func(node string) bool
	later    map[string]string // the advice for each claim that may have newer data than its backup
	// tentative says that the cluster may be a rehearsal, whose nodes succeed no others.
	tentative bool

	members   memberData
	undecided map[string]*members.Set // the sets of the claims for which the operator must choose
	filled    []volumebackup.Backup   // those that this run has asked for

	missing []string // what has failed
	lost    []string // what was announced as a loss
}

func newTransfer(r *run) *transfer {
	return &transfer{run: r, heirs: map[string]*service{}, failures: map[string]int{}, refused: map[string]error{}, unfilled: map[string]bool{},
		keepers: map[string]*service{}, absent: map[string]bool{}, backups: map[string]volumebackup.Backup{},
		members: memberData{lost: map[string]bool{}}, undecided: map[string]*members.Set{},
		later: map[string]string{}}
}

// successors has the new name of each old node.
func (x *transfer) successors() map[string]string { return successorsOf(x.heirs) }

func successorsOf(heirs map[string]*service) map[string]string {
	names := map[string]string{}
	for old, s := range heirs {
		names[old] = s.name()
	}
	return names
}

// inherit gives a new service the settings of an old one, unless the user gives others.
func inherit(ctx context.Context, in *installer, s *service, from string, old layout.Settings, sameAddress bool) error {
	b := bequest{from: from, settings: old, sameAddress: sameAddress, toFirst: s == in.first()}
	offered, given := b.offeredTo(s), merged(s.kept, s.host.wanted[s.role])
	var absent []string
	for _, key := range succession.Files(offered) {
		if given[key] != nil {
			continue
		}
		file, err := query(ctx, s.host, remote.Stat, offered.Get(key))
		if err != nil {
			return err
		}
		if !file.Exists {
			absent = append(absent, key)
		}
	}
	p, settings := planBequest(s, b, absent)
	in.show(p)
	s.kept = merged(settings, s.kept)
	return nil
}

func (x *transfer) giveRole(ctx context.Context, old string, role succession.Role) error {
	return x.patchNode(ctx, x.heirs[old].name(), role.Patch)
}

func (x *transfer) workloads(ctx context.Context) (all []succession.Workload, err error) {
	for _, kind := range slices.Sorted(maps.Keys(succession.Kinds)) {
		list, err := listOf[succession.Workload](ctx, x.first(), "/apis/"+succession.Kinds[kind]+"/"+kind+"s")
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

// repin changes the pod templates that name an old node.
func (x *transfer) repin(ctx context.Context) error {
	return x.repinSome(ctx, x.successors(), func(*succession.Workload) bool { return true })
}

func (x *transfer) repinSome(
	ctx context.Context, successors map[string]string, which func(*succession.Workload) bool,
) error {
	workloads, err := x.workloads(ctx)
	if err != nil {
		return err
	}
	for _, w := range workloads {
		patch := w.Repin(successors)
		if patch == nil || !which(&w) {
			continue
		}
		path := fmt.Sprintf("/apis/%s/namespaces/%s/%ss/%s", succession.Kinds[w.Kind], w.Metadata.Namespace, w.Kind, w.Metadata.Name)
		if err := x.first().patch(ctx, path, patch); err != nil {
			x.missing = append(x.missing, fmt.Sprintf("%s still names an old node: %v", w.Name(), err))
			continue
		}
		x.say("%s now names the new node", w.Name())
		if err := x.dropWaitingPods(ctx, &w, successors); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// dropWaitingPods deletes a workload's pods that wait for an old node. A StatefulSet would not replace them.
func (x *transfer) dropWaitingPods(ctx context.Context, w *succession.Workload, successors map[string]string) error {
	path := podsIn(w.Metadata.Namespace)
	pods, err := listOf[corev1.Pod](ctx, x.first(), path)
	for _, pod := range pods {
		if pod.Spec.NodeName != "" || !w.Owns(pod) || !succession.NamesOldNode(&pod.Spec, successors) {
			continue
		}
		options := metav1.NewPreconditionDeleteOptions(string(pod.UID))
		err := x.first().call(ctx, http.MethodDelete, path+"/"+pod.Name, options, nil)
		if unlessAbsent(err) != nil && !apierrors.IsConflict(err) {
			return err
		}
	}
	return err
}

func (x *transfer) agentAPI() volumes.Agents { return volumes.Agents{Get: x.first().get} }

// measurer returns a claimdata.Waiting.Measure. It asks an agent only if the cluster runs.
func (x *transfer) measurer(ctx context.Context, hasCluster bool) func(volumemove.Place) int64 {
	return func(place volumemove.Place) int64 {
		if s := x.hosts.agentOf(place.Node); s != nil {
			bytes, _ := query(ctx, s.host, remote.Measure, volumeDirOn(s)+"/"+place.Volume) // 0 stands for unknown
			return bytes
		}
		if hasCluster {
			return x.agentAPI().Measure(ctx, place)
		}
		return 0
	}
}
