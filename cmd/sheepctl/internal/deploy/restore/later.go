package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/uuid"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/replica"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/claimdata"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/dialogue"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/objects"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/transfer"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/succession"
)

// A claim may have got another volume since the backup. The nodes' disks have the evidence (copies.go), and
// package claimdata judges it. The claim gets its newest directory back, or waits if that is in doubt.
//
//  1. contestedAgents  are stopped, so that they start no pod on a volume that is in doubt
//  2. holdContested    gives those claims a volume without a directory; then the agents start
//  3. followSwitches   asks all nodes, and decides
//  4. releaseVolumes   lets pods start on local volumes. The restored state holds them all, also on unlisted nodes

// contestedAgents returns the listed agents that have a directory on which no pod may start yet.
func (t *volumeRestore) contestedAgents() (agents []*machine.Service) {
	d := t.disks
	for _, v := range boundClaims(t.saved.Volumes, t.saved.Claims) {
		if !d.mustHold(v, d.locate(v)) {
			continue
		}
		for _, s := range t.Hosts.Agents() {
			if s.Member() && d.hasCopy(s.Name(), v.Place()) {
				agents = append(agents, s)
			}
		}
	}
	return agents
}

// openClaims returns those of the restored cluster, unless an operator has chosen their data meanwhile.
func (t *volumeRestore) openClaims(ctx context.Context) ([]transfer.LocalVolume, error) {
	all, errVolumes := machine.ListOf[corev1.PersistentVolume](ctx, t.First(), objects.VolumesPath)
	claims, errClaims := machine.ListOf[corev1.PersistentVolumeClaim](ctx, t.First(), "/api/v1/persistentvolumeclaims")
	bound := boundClaims(all, claims)
	for _, v := range bound {
		saved := t.disks.savedVolume(v)
		if saved == nil {
			continue
		}
		isHeld := saved.Name != v.Name && v.Waits()
		hasOtherNodes := saved.Name == v.Name && replica.Is(saved) && !slices.Equal(holdersOf(saved), holdersOf(v.PersistentVolume))
		if isHeld || hasOtherNodes { // an earlier run has done that
			t.switched[v.Claim] = true
		}
	}
	return slices.DeleteFunc(bound, t.disks.isSettled), errors.Join(errVolumes, errClaims)
}

// holdContested precedes the agents' start. It leaves a claim whose node is not listed to followSwitches.
func (t *volumeRestore) holdContested(ctx context.Context) error {
	if t.disks == nil {
		if err := t.readDisks(ctx); err != nil {
			return err
		}
	}
	d := t.disks
	claims, err := t.openClaims(ctx)
	for _, v := range claims {
		if l := d.locate(v); err == nil && d.find(v.Place()) != nil && d.mustHold(v, l) {
			err = t.hold(ctx, v, l)
		}
	}
	return err
}

// followSwitches precedes all fills.
func (t *volumeRestore) followSwitches(ctx context.Context, epoch uint64) error {
	claims, err := t.openClaims(ctx)
	if err != nil {
		return err
	}
	if err := t.readDisks(ctx); err != nil {
		return err
	}
	if err := t.askAgents(ctx, claims); err != nil {
		return err
	}
	d := t.disks
	for _, warning := range d.forgotten() {
		t.Say("warning: %s", warning)
	}
	if len(claims) == 0 {
		return nil
	}
	d.epoch = epoch
	d.backups, err = t.x.Catalog(ctx)
	if err != nil && slices.ContainsFunc(claims, func(v transfer.LocalVolume) bool { return !keeps(v, d.locate(v)) }) {
		d.backups, _ = t.x.AwaitCatalog(ctx) // without it, more directories count as newer; FillVolumes reports the error
	}
	for _, v := range claims {
		if err := t.decide(ctx, v, d.locate(v)); err != nil {
			return err
		}
		mayReturn := !d.hasAsked(v.Old) && t.x.Heirs[v.Old] == nil
		if mayReturn && !t.switched[v.Claim] {
			t.unseen = append(t.unseen, v.Name)
		}
	}
	return nil
}

// releaseVolumes leaves out those that were not seen. Their directories may be older than another copy or a backup.
func (t *volumeRestore) releaseVolumes(ctx context.Context) error {
	all, err := machine.ListOf[corev1.PersistentVolume](ctx, t.First(), objects.VolumesPath)
	for _, v := range all {
		isMarked := volumemove.WaitOf(&v).Has(volumemove.WaitUncompared)
		if err == nil && isMarked && !slices.Contains(t.unseen, v.Name) {
			err = machine.UnlessAbsent(t.x.Mark(ctx, v.Name, volumemove.WaitUncompared.End()))
		}
	}
	return err
}

func (t *volumeRestore) decide(ctx context.Context, v transfer.LocalVolume, l claimdata.Location) error {
	if v.Waits() && !keeps(v, l) {
		seen := claimdata.Evidence{Directories: t.disks.all(), Unseen: t.disks.isUnseen}
		l = seen.Resume(l, volumemove.WaitOf(v.PersistentVolume).Choice)
	}
	if unused := l.DescribeUnused(v.Claim); unused != "" {
		t.SayOnce("warning: %s", unused)
	}
	switch {
	case keeps(v, l) && v.Waits(): // its disk is back
		return t.x.Mark(ctx, v.Name, volumemove.WaitChoice.End())
	case keeps(v, l):
		return nil
	case l.Newest != nil:
		return t.adopt(ctx, v, l)
	case t.disks.mustHold(v, l):
		if err := t.hold(ctx, v, l); err != nil {
			return err
		}
	case v.Waits(), l.Waits() && !replica.Is(v.PersistentVolume):
		t.holdBack(ctx, v, l)
	}
	if !t.switched[v.Claim] || t.x.Of(v.Claim).Later == nil {
		return nil
	}
	t.x.Of(v.Claim).Absent = true
	return t.restartUsers(ctx, &corev1.PersistentVolumeClaim{ObjectMeta: v.Owner})
}

func (t *volumeRestore) choiceFor(
	ctx context.Context, v transfer.LocalVolume, on volumemove.Place, l claimdata.Location,
) *volumemove.Choice {
	isReplicated := replica.Is(t.disks.savedVolume(v))
	return l.Choice(claimdata.Waiting{Claim: v.Claim, On: on, Replicated: isReplicated, Measure: t.x.Measurer(ctx, true)})
}

// hold takes a claim from a volume on which its pods could start.
func (t *volumeRestore) hold(ctx context.Context, v transfer.LocalVolume, l claimdata.Location) error {
	client, errClient := t.x.VolumeClient(io.Discard)
	nodes, errNodes := t.Nodes(ctx)
	if err := errors.Join(errClient, errNodes); err != nil {
		return err
	}
	on := volumemove.Place{Node: t.nodeToWaitOn(v, nodes), Volume: "pvc-" + string(uuid.NewUUID())}
	choice := t.choiceFor(ctx, v, on, transfer.WithNewest(l))
	if err := client.Hold(ctx, v.PersistentVolume, on, choice); err != nil {
		// All other workloads must still come back.
		t.x.Missing = append(t.x.Missing, fmt.Sprintf("the pods of %s cannot be made to wait (%v). Stop them, because %s",
			v, err, transfer.WithNewest(l).Summary(t.x.Measurer(ctx, true))))
		return ctx.Err()
	}
	t.x.Of(v.Claim).Later = choice
	t.switched[v.Claim] = true
	return nil
}

// holdersOf returns the node of a local volume, or those of a replicated one.
func holdersOf(v *corev1.PersistentVolume) []string {
	if r, err := replica.Of(v); err == nil {
		return []string{r.Copies[0].Node, r.Copies[1].Node}
	}
	return []string{resource.NodeOfVolume(v)}
}

// nodeToWaitOn prefers one that has had the claim, and that can be filled from the backup now.
func (t *volumeRestore) nodeToWaitOn(v transfer.LocalVolume, nodes []corev1.Node) string {
	own := holdersOf(v.PersistentVolume)
	existing := dialogue.Collect(nodes, func(n corev1.Node) (string, bool) { return n.Name, true })
	for _, node := range slices.Concat(own, existing) {
		isLost := t.x.Heirs[node] != nil && t.x.Heirs[node].Name() != node
		if slices.Contains(existing, node) && !t.disks.isUnseen(node) && !isLost {
			return node
		}
	}
	return own[0]
}

// holdBack keeps a claim from getting its backup, if its node lacks the directory or refuses it.
func (t *volumeRestore) holdBack(ctx context.Context, v transfer.LocalVolume, l claimdata.Location) {
	on := v.Place()
	if heir := t.x.Heirs[v.Old]; heir != nil {
		on.Node = heir.Name()
	}
	t.x.Of(v.Claim).Later = t.choiceFor(ctx, v, on, transfer.WithNewest(l))
	if len(l.Unmounted) > 0 && !t.disks.hasAsked(v.Old) { // CheckVolumes covers only the nodes that respond
		t.x.Missing = append(t.x.Missing, fmt.Sprintf("%s is on no node that responds, and %s", v, t.x.Of(v.Claim).Later))
	}
	for _, d := range l.Candidates {
		if d.Place == v.Place() {
			t.x.Of(v.Claim).Absent = true // the backup's pods have stopped, whatever their status says
		}
		if d.Volume != "" && !t.disks.hasAsked(v.Old) {
			t.SayOnce("warning: unless node %s has the data of %s, %s", v.Old, v, t.x.Of(v.Claim).Later)
		}
	}
}

// adopt gives a claim its newest directory. If that fails, the claim waits.
func (t *volumeRestore) adopt(ctx context.Context, v transfer.LocalVolume, l claimdata.Location) error {
	newest := *l.Newest
	client, err := t.x.VolumeClient(io.Discard)
	if err != nil {
		return err
	}
	if err := t.repinUsers(ctx, v, newest.Holder()); err != nil {
		return err
	}
	if err := client.Adopt(ctx, v.PersistentVolume, newest); err != nil {
		t.x.Missing = append(t.x.Missing, fmt.Sprintf("%s has not got its newest data in %s: %v", v, newest.Place, err))
		if ctx.Err() == nil && t.disks.mustHold(v, transfer.WithNewest(l)) {
			return t.hold(ctx, v, l)
		}
		t.holdBack(ctx, v, l)
		return ctx.Err()
	}
	t.Say("%s has got %s again, where its pods have last written", v, newest.Where())
	t.x.Of(v.Claim).Absent = true
	t.switched[v.Claim] = true
	t.x.Of(v.Claim).Later = nil
	if r := newest.Replica; r != nil && !t.disks.hasCopy(r.Peer, newest.Place) {
		left := transfer.LostVolume{Claim: &corev1.PersistentVolumeClaim{ObjectMeta: v.Owner}, Survivor: r.Node}
		t.Say("warning: unless node %s returns, %s %s", r.Peer, v, left.Choice())
	}
	if newest.Volume != v.Name && t.disks.lacks(v.Place()) {
		// It is retained by now, so this erases no files.
		if err := t.First().Remove(ctx, objects.VolumesPath+"/"+v.Name); err != nil {
			return err
		}
	}
	return t.restartUsers(ctx, &corev1.PersistentVolumeClaim{ObjectMeta: v.Owner})
}

// repinUsers lets the backup's workloads follow a claim to a node that they do not select.
func (t *volumeRestore) repinUsers(ctx context.Context, v transfer.LocalVolume, to string) error {
	node, err := t.ReadNode(ctx, to)
	if err != nil {
		return machine.UnlessAbsent(err) // the adoption reports that
	}
	excluded := slices.DeleteFunc(transfer.UsersOf(v, t.saved.Pods), func(pod corev1.Pod) bool {
		matches, invalid := nodeaffinity.GetRequiredNodeAffinity(&pod).Match(node)
		return matches && invalid == nil
	})
	successors := map[string]string{}
	for _, old := range holdersOf(cmp.Or(t.disks.savedVolume(v), v.PersistentVolume)) {
		successors[old] = to
	}
	return t.x.RepinSome(ctx, successors, func(w *succession.Workload) bool {
		return slices.ContainsFunc(excluded, w.Owns)
	})
}
