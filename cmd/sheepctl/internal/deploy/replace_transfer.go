package deploy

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

	"github.com/shepherd-project/shepherd/api/handover"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/succession"
)

// inheritSettings reads the old machine, or else the cluster's description.
func (p *replacement) inheritSettings(ctx context.Context, s *service) error {
	name := map[layout.Role]string{layout.Server: p.Removal.Name, layout.Agent: p.Node}[s.role]
	var old layout.Settings
	if m := p.described.Find(s.role, name); m != nil && !m.Services[s.role].Unread {
		old = merged(m.Services[s.role].Settings)
	}
	if p.host != nil && p.host.services[s.role].hasData() {
		old = merged(p.host.services[s.role].settings)
	}
	if old == nil && !p.hasFile() {
		p.say("note: the settings of the old %s are unknown, so %s gets only the cluster-wide ones. Give others with --set or in a cluster file", s.role, p.next.label)
	}
	return inherit(ctx, p.installer, s, p.Removal.Name, old, slices.Contains(p.Addresses, p.next.address))
}

// source is the old agent, if its volumes can be read and must be copied.
func (p *replacement) source() *service {
	if p.host == nil || p.host == p.next || !p.host.services[layout.Agent].member() {
		return nil
	}
	return p.host.services[layout.Agent]
}

// announce says what the successor takes over, and what it cannot.
func (p *replacement) announce(ctx context.Context) error {
	addresses := map[string]string{}
	if p.member != nil {
		addresses[hostOf(p.member.Address)] = p.Removal.Name
	}
	if p.Node != "" {
		p.x.heirs[p.Node] = p.next.services[layout.Agent]
	}
	if p.node != nil {
		for _, address := range addressesOf(p.node) {
			addresses[address] = p.Removal.Name
		}
		if err := steps(ctx, p.announceNode, p.announceVolumes, p.announceImages); err != nil {
			return err
		}
	}
	sites, errSites := listSites(ctx, p.removal.run)
	services, errServices := p.serviceList(ctx)
	if err := errors.Join(errSites, errServices); err != nil {
		return err
	}
	return p.x.announceAddresses(ctx, addresses, sites, services)
}

// announceNode puts the node's role into the record of the removal, which outlives the Node.
func (p *replacement) announceNode(ctx context.Context) error {
	drivers, errDrivers := listOf[storagev1.CSINode](ctx, p.first(), "/apis/storage.k8s.io/v1/csinodes")
	pods, errPods := listOf[corev1.Pod](ctx, p.first(), podsPath)
	workloads, errWorkloads := p.x.workloads(ctx)
	volumes, errVolumes := listOf[corev1.PersistentVolume](ctx, p.first(), volumesPath)
	if err := errors.Join(errDrivers, errPods, errWorkloads, errVolumes); err != nil {
		return err
	}
	p.Role = new(succession.RoleOf(p.node, drivers))
	p.show(planRole(p.Node, p.x.heirs[p.Node], *p.Role))
	p.show(planPins(workloads, p.x.heirs))
	if p.drains {
		p.show(planLongPauses(workloads, pods, p.Node, p.x.successors()))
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
	if err := p.x.move(ctx, volumes[0], "dry-run."+p.Node, "?dryRun=All"); isImmutable(err) {
		for _, v := range volumes {
			names = append(names, v.String())
		}
		if p.volumesStay = true; p.host != p.next {
			p.cost("the servers' release cannot move volumes, so these stay behind on %s: %s. Their pods stay Pending, or start empty if the new node has the same name. To move them, run `sheepctl cluster upgrade` first", p.Node, some(names))
		}
		return nil
	} else if err != nil {
		return err
	}
	from, total := p.source(), int64(0)
	var moving []string
	var movingBytes int64
	var unreadable []localVolume
	for _, v := range volumes {
		size := int64(-1)
		if from != nil {
			if size, err = measureOn(ctx, from, v); err != nil {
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
			if err := checkRecord(ctx, from, v); err != nil {
				return err
			}
			names, total = append(names, v.String()), total+size
		}
	}
	if len(names)+len(moving) > 0 {
		if err := checkCopy(ctx, from, p.x.heirs[p.Node], total+movingBytes); err != nil {
			return err
		}
	}
	if len(moving) > 0 {
		p.cost("the pods of these volumes restart on %s, after %s was copied there while they run: %s. "+
			"From another file system than ext4, XFS or Btrfs, the restart waits until all data is read again. "+
			"If a move fails, they are down while their data is copied through this machine",
			p.next.label, humanize.IBytes(uint64(movingBytes)), some(moving))
	}
	if len(names) > 0 {
		p.cost("the pods of these volumes are down while %s is copied to %s through this machine: %s", humanize.IBytes(uint64(total)), p.next.label, some(names))
		unrecorded := slices.ContainsFunc(volumes, func(v localVolume) bool {
			return v.Annotations[handover.AnnotationVolumeDirectory] == ""
		})
		if unrecorded && wire.HealthOf(p.node) != wire.NodeHealthy {
			p.cost("node %s does not report on its volumes, so they are copied as they are in %s. "+
				"If a disk is not mounted there, mount it first", p.Node, volumeDirOn(from))
		}
	}
	if len(unreadable) == 0 {
		return nil
	}
	if from != nil {
		p.cost("%s lacks %d of its volumes in %s. If a disk is not mounted there, mount it first", p.host.label, len(unreadable), volumeDirOn(from))
	}
	present, err := arrived(ctx, unreadable)
	if err != nil {
		return err
	}
	if err := p.x.readMembers(ctx, unreadable, present); err != nil {
		return err
	}
	backups, unknown := p.x.catalog(ctx)
	if err := p.x.findLater(ctx, unreadable, backups); err != nil {
		return err
	}
	waits := func(v localVolume) bool { return p.x.later[v.claim] != "" && !present[v.Name] }
	for _, v := range unreadable {
		if waits(v) {
			p.cost("the pods of %s will wait for your choice, because %s", v, p.x.later[v.claim])
		}
	}
	unreadable = slices.DeleteFunc(unreadable, waits)
	p.show(p.x.members.plan(claimsOfVolumes(unreadable), backups))
	p.show(planFills(p.x.members.withoutUndecided(unreadable, backups), present, backups, unknown, time.Now()))
	return nil
}

// giveRole follows the successor's join.
func (p *replacement) giveRole(ctx context.Context) error {
	if p.Role == nil {
		return nil
	}
	if err := p.x.giveRole(ctx, p.Node, *p.Role); err != nil {
		return err
	}
	return steps(ctx, p.copyImages, p.repinUnmoved)
}

// copyVolumes lets the nodes move what they can. For the rest it stops the agent and all its pods, so that nothing
// writes. Each volume moves as soon as its copy is proved. The originals stay.
func (p *replacement) copyVolumes(ctx context.Context) error {
	from := p.source()
	if from == nil || p.node == nil || p.volumesStay {
		return nil
	}
	if err := steps(ctx, p.moveBetweenNodes, p.drain); err != nil {
		return err
	}
	if !p.inPlace { // for the volumes whose moves have failed
		if err := p.x.repin(ctx); err != nil {
			return err
		}
	}
	p.drains = false
	volumes, err := p.ownVolumes(ctx) // no more are made on a cordoned node
	if err != nil || len(volumes) == 0 {
		return err
	}
	if err := from.stop(ctx); err != nil {
		return err
	}
	for _, v := range volumes {
		size, err := measureOn(ctx, from, v)
		if err == nil && size < 0 {
			continue
		}
		if err == nil {
			err = checkRecord(ctx, from, v)
		}
		if err == nil {
			err = copyVolume(ctx, from, v, size)
		}
		if err == nil {
			err = p.x.moveCopied(ctx, v)
		}
		if err != nil {
			return fmt.Errorf("move %s: %w\nIts data is unchanged in %s:%s/%s, and its pods wait", v, err, p.host.label, volumeDirOn(from), v.Name)
		}
		p.sayMoved(v)
	}
	return nil
}

// moveVolumes moves those that were not copied.
func (p *replacement) moveVolumes(ctx context.Context) error {
	return p.x.moveVolumes(ctx, hasHeir)
}

// fillVolumes fails if a volume that has a backup does not get it.
func (p *replacement) fillVolumes(ctx context.Context) error {
	if err := p.x.fillVolumes(ctx); err != nil {
		return err
	}
	if err := p.x.prove(ctx, "the volumes", p.Timeout, p.x.checkVolumes); err != nil {
		return err
	}
	return listMissing(p.next.label+" has joined, but this is missing:", p.x.missing)
}

// proveWorkloads waits for the pods that have left the old node.
func (p *replacement) proveWorkloads(ctx context.Context) error {
	err := p.x.prove(ctx, "the workloads", p.Timeout, func(ctx context.Context) ([]result, error) {
		return p.x.checkWorkloads(ctx, p.before, func(pod *corev1.Pod) bool {
			return pod.Spec.NodeName != p.Node || !unchangedSince(p.before, pod)
		})
	})
	p.show(p.x.members.planDistances(p.x.filled))
	for _, text := range p.x.lost {
		p.say("warning: %s", text)
	}
	for _, claim := range slices.Sorted(maps.Keys(p.x.later)) {
		if p.x.unfilled[claim] {
			p.x.missing = append(p.x.missing, fmt.Sprintf("claim %s waits for your choice, because %s", claim, p.x.later[claim]))
		}
	}
	return errors.Join(err, listMissing("the machine is replaced, but these have not come back; see `sheepctl doctor`:", p.x.missing))
}

// planCopies says before a replacement that the successor cannot take the old node's copies.
func (p *replacement) planCopies(ctx context.Context) error {
	claims, err := claimsWithCopyOn(ctx, p.removal.run, p.Node)
	if len(claims) == 0 {
		return err
	}
	if found := checkDRBD(ctx, p.next); found.Problem != "" && !found.OnlyPackages {
		p.cost("%s cannot hold replicated volumes, because %v. Unless another node can, these keep one copy: %s",
			p.next.label, found.Problem, some(claims))
	}
	return nil
}
