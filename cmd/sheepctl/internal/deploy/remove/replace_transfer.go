package remove

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/dustin/go-humanize"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/shepherd-project/shepherd/api/volume/handover"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/access"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/dialogue"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/objects"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/replicated"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/transfer"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/session"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/succession"
)

// inheritSettings reads the old machine, or else the cluster's description.
func (p *replacement) inheritSettings(ctx context.Context, s *machine.Service) error {
	name := map[layout.Role]string{layout.Server: p.Removal.Name, layout.Agent: p.Node}[s.Role]
	var old layout.Settings
	if m := p.described.Stored.Find(s.Role, name); m != nil && !m.Services[s.Role].Unread {
		old = machine.Merged(m.Services[s.Role].Settings)
	}
	if p.host != nil && p.host.Services[s.Role].HasData() {
		old = machine.Merged(p.host.Services[s.Role].Settings)
	}
	if old == nil && !p.HasFile() {
		p.Say("note: the settings of the old %s are unknown, so %s gets only the cluster-wide ones. Give others with --set or in a cluster file", s.Role, p.next.Label)
	}
	return transfer.Inherit(ctx, p.installer, s, p.Removal.Name, old, slices.Contains(p.Addresses, p.next.Address))
}

// source is the old agent, if its volumes can be read and must be copied.
func (p *replacement) source() *machine.Service {
	if p.host == nil || p.host == p.next || !p.host.Services[layout.Agent].Member() {
		return nil
	}
	return p.host.Services[layout.Agent]
}

// announce says what the successor takes over, and what it cannot.
func (p *replacement) announce(ctx context.Context) error {
	addresses := map[string]string{}
	if p.member != nil {
		addresses[objects.HostOf(p.member.Address)] = p.Removal.Name
	}
	if p.Node != "" {
		p.x.Heirs[p.Node] = p.next.Services[layout.Agent]
	}
	if p.node != nil {
		for _, address := range objects.AddressesOf(p.node) {
			addresses[address] = p.Removal.Name
		}
		if err := session.Steps(ctx, p.announceNode, p.announceVolumes, p.announceKept, p.announceImages); err != nil {
			return err
		}
	}
	sites, errSites := access.ListSites(ctx, p.removal.Connection)
	services, errServices := p.ServiceList(ctx)
	if err := errors.Join(errSites, errServices); err != nil {
		return err
	}
	return p.x.AnnounceAddresses(ctx, addresses, sites, services)
}

// announceNode puts the node's role into the record of the removal, which outlives the Node.
func (p *replacement) announceNode(ctx context.Context) error {
	drivers, errDrivers := machine.ListOf[storagev1.CSINode](ctx, p.First(), "/apis/storage.k8s.io/v1/csinodes")
	pods, errPods := machine.ListOf[corev1.Pod](ctx, p.First(), objects.PodsPath)
	workloads, errWorkloads := p.x.Workloads(ctx)
	volumes, errVolumes := machine.ListOf[corev1.PersistentVolume](ctx, p.First(), objects.VolumesPath)
	if err := errors.Join(errDrivers, errPods, errWorkloads, errVolumes); err != nil {
		return err
	}
	p.Role = new(succession.RoleOf(p.node, drivers))
	p.Show(transfer.PlanRole(p.Node, p.x.Heirs[p.Node], *p.Role))
	p.Show(transfer.PlanPins(workloads, p.x.Heirs))
	if p.drains {
		p.Show(planLongPauses(workloads, pods, p.Node, p.x.Successors()))
	}
	p.before = podsToAwait(p.node, pods, volumes)
	return nil
}

func (p *replacement) announceVolumes(ctx context.Context) error {
	volumes, err := p.ownVolumes(ctx)
	if err != nil || len(volumes) == 0 {
		return err
	}
	for _, v := range volumes {
		if p.source() != nil && handover.VolumeStateOf(v.Annotations) == handover.VolumeDiverged {
			return fmt.Errorf("%s would move without its last writes: first do what `sheepctl doctor` says about it", v)
		}
	}
	var names []string
	from, total := p.source(), int64(0)
	var moving []string
	var movingBytes int64
	var unreadable []transfer.LocalVolume
	for _, v := range volumes {
		size := int64(-1)
		if from != nil {
			if size, err = transfer.MeasureOn(ctx, from, v); err != nil {
				return err
			}
			if size >= 0 && handover.VolumeStateOf(v.Annotations) == handover.VolumeMissing { // such as a bare mount point
				return fmt.Errorf("%s would move without its data: first do what `sheepctl doctor` says about it", v)
			}
		}
		switch {
		case size < 0:
			unreadable = append(unreadable, v)
		case p.nodesCanMove(v):
			moving, movingBytes = append(moving, v.String()), movingBytes+size
		default:
			if err := transfer.CheckRecord(ctx, from, v); err != nil {
				return err
			}
			names, total = append(names, v.String()), total+size
		}
	}
	p.incoming = total + movingBytes
	if len(names)+len(moving) > 0 {
		if err := transfer.CheckCopy(ctx, from, p.x.Heirs[p.Node], p.incoming); err != nil {
			return err
		}
	}
	if len(moving) > 0 {
		p.Cost("the pods of these volumes restart on %s, after %s was copied there while they run: %s. "+
			"From another file system than ext4, XFS or Btrfs, the restart waits until all data is read again. "+
			"If a move fails, they are down while their data is copied through this machine",
			p.next.Label, humanize.IBytes(uint64(movingBytes)), dialogue.Some(moving))
	}
	if len(names) > 0 {
		p.Cost("the pods of these volumes are down while %s is copied to %s through this machine: %s", humanize.IBytes(uint64(total)), p.next.Label, dialogue.Some(names))
		unrecorded := slices.ContainsFunc(volumes, func(v transfer.LocalVolume) bool {
			return v.Annotations[handover.AnnotationVolumeDirectory] == ""
		})
		if unrecorded && wire.HealthOf(p.node) != wire.NodeHealthy {
			p.Cost("node %s does not report on its volumes, so they are copied as they are in %s. "+
				"If a disk is not mounted there, mount it first", p.Node, transfer.VolumeDirOn(from))
		}
	}
	if len(unreadable) == 0 {
		return nil
	}
	if from != nil {
		p.Cost("%s lacks %d of its volumes in %s. If a disk is not mounted there, mount it first", p.host.Label, len(unreadable), transfer.VolumeDirOn(from))
	}
	present, err := transfer.Arrived(ctx, unreadable)
	if err != nil {
		return err
	}
	if err := p.x.ReadMembers(ctx, unreadable, present); err != nil {
		return err
	}
	backups, unknown := p.x.Catalog(ctx)
	if err := p.x.FindLater(ctx, unreadable, backups); err != nil {
		return err
	}
	waits := func(v transfer.LocalVolume) bool { return p.x.Of(v.Claim).Later != nil && !present[v.Name] }
	for _, v := range unreadable {
		if waits(v) {
			p.Cost("the pods of %s will wait for your choice, because %s", v, p.x.Of(v.Claim).Later)
		}
	}
	unreadable = slices.DeleteFunc(unreadable, waits)
	p.Show(p.x.Members.Plan(transfer.ClaimsOfVolumes(unreadable), backups))
	p.Show(transfer.PlanFills(p.x.Members.WithoutUndecided(unreadable, backups), present, backups, unknown, time.Now()))
	return nil
}

// giveRole follows the successor's join.
func (p *replacement) giveRole(ctx context.Context) error {
	if p.Role == nil {
		return nil
	}
	if err := p.x.GiveRole(ctx, p.Node, *p.Role); err != nil {
		return err
	}
	return session.Steps(ctx, p.copyImages, p.repinUnmoved)
}

// copyVolumes lets the nodes move what they can. For the rest it stops the agent and all its pods, so that nothing
// writes. Each volume moves as soon as its copy is proved. The originals stay.
func (p *replacement) copyVolumes(ctx context.Context) error {
	from := p.source()
	if from == nil || p.node == nil {
		return nil
	}
	if err := session.Steps(ctx, p.moveBetweenNodes, p.drain); err != nil {
		return err
	}
	if !p.inPlace { // for the volumes whose moves have failed
		if err := p.x.Repin(ctx); err != nil {
			return err
		}
	}
	p.drains = false
	return session.Steps(ctx, p.copyRest, p.copyKept)
}

// copyRest copies the volumes that the nodes have not moved.
func (p *replacement) copyRest(ctx context.Context) error {
	volumes, err := p.ownVolumes(ctx) // no more are made on a cordoned node
	if err != nil || len(volumes) == 0 {
		return err
	}
	from := p.source()
	if err := from.Stop(ctx); err != nil {
		return err
	}
	for _, v := range volumes {
		size, err := transfer.MeasureOn(ctx, from, v)
		if err != nil {
			return p.unmoved(v, err)
		}
		if size < 0 {
			continue
		}
		if err := p.copyOne(ctx, v, size); err != nil {
			return err
		}
	}
	return nil
}

func (p *replacement) copyOne(ctx context.Context, v transfer.LocalVolume, size int64) error {
	err := transfer.CheckRecord(ctx, p.source(), v)
	if err == nil {
		err = transfer.CopyVolume(ctx, p.source(), v, size)
	}
	if err == nil {
		err = p.x.MoveCopied(ctx, v)
	}
	if err != nil {
		return p.unmoved(v, err)
	}
	p.sayMoved(v)
	return nil
}

func (p *replacement) unmoved(v transfer.LocalVolume, cause error) error {
	const text = "move %s: %w\nIts data is unchanged in %s:%s/%s, and its pods wait"
	return fmt.Errorf(text, v, cause, p.host.Label, transfer.VolumeDirOn(p.source()), v.Name)
}

// moveVolumes moves those that were not copied.
func (p *replacement) moveVolumes(ctx context.Context) error {
	return p.x.MoveVolumes(ctx, transfer.HasHeir)
}

// fillVolumes fails if a volume that has a backup does not get it.
func (p *replacement) fillVolumes(ctx context.Context) error {
	if err := p.x.FillVolumes(ctx); err != nil {
		return err
	}
	if err := p.x.Prove(ctx, "the volumes", p.Timeout, p.x.CheckVolumes); err != nil {
		return err
	}
	return transfer.ListMissing(p.next.Label+" has joined, but this is missing:", p.x.Missing)
}

// proveWorkloads waits for the pods that have left the old node.
func (p *replacement) proveWorkloads(ctx context.Context) error {
	err := p.x.Prove(ctx, "the workloads", p.Timeout, func(ctx context.Context) ([]transfer.Result, error) {
		return p.x.CheckWorkloads(ctx, p.before, func(pod *corev1.Pod) bool {
			return pod.Spec.NodeName != p.Node || !objects.UnchangedSince(p.before, pod)
		})
	})
	p.Show(p.x.Members.PlanDistances(p.x.Filled))
	for _, text := range p.x.Lost {
		p.Say("warning: %s", text)
	}
	for _, claim := range slices.Sorted(maps.Keys(p.x.Claims)) {
		if outcome := p.x.Of(claim); outcome.Later != nil && outcome.Unfilled {
			p.x.Missing = append(p.x.Missing, fmt.Sprintf("claim %s waits for your choice, because %s", claim, outcome.Later))
		}
	}
	return errors.Join(err, transfer.ListMissing("the machine is replaced, but these have not come back; see `sheepctl doctor`:", p.x.Missing))
}

// planCopies says before a replacement that the successor cannot take the old node's copies.
func (p *replacement) planCopies(ctx context.Context) error {
	claims, err := replicated.ClaimsWithCopyOn(ctx, p.removal.Connection, p.Node)
	if len(claims) == 0 {
		return err
	}
	if found := replicated.CheckDRBD(ctx, p.next); found.Problem != "" && !found.OnlyPackages {
		p.Cost("%s cannot hold replicated volumes, because %v. Unless another node can, these keep one copy: %s",
			p.next.Label, found.Problem, dialogue.Some(claims))
	}
	return nil
}
