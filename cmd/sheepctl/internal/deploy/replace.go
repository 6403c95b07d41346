package deploy

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/imported"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
)

// replacement is a removal with a successor, which gets the roles of the old machine.
type replacement struct {
	*removal
	installer *installer
	next      *host
	// inPlace says that the successor needs the old machine's name or address, so it joins last.
	inPlace bool

	x           *transfer
	before      []corev1.Pod // of the workloads that have a pod on the old node
	images      []imported.Image
	volumesStay bool // the servers' release cannot move them
}

// Replace adds a machine with the roles of another, and removes that one.
func Replace(ctx context.Context, o Options, options RemoveOptions, successor string) error {
	r := o.begin()
	p := &replacement{removal: &removal{run: r, RemoveOptions: options}, installer: newInstaller(r), x: newTransfer(r)}
	p.replacing = true
	findSuccessor := func(ctx context.Context) error { return p.findSuccessor(ctx, successor) }
	return p.execute(ctx, command{needsLeader: true, stoppedAt: p.stoppedAt,
		choose: []step{p.find},
		plan:   []step{findSuccessor, p.prepare, p.announce},
		act:    []step{p.apply},
		verify: []step{p.proveWorkloads},
	})
}

// findSuccessor lists the new machine for the roles of the old one, and no other machine for any.
func (p *replacement) findSuccessor(ctx context.Context, label string) (err error) {
	p.next = p.listedAs(label)
	if p.next == nil && label == p.RemoveOptions.Name && p.found != nil && p.found.err == nil { // it was reinstalled
		p.next = p.found
	} else if p.next == nil {
		if p.next, err = p.addHost(ctx, label, ""); err != nil {
			return err
		}
	}
	next := p.next
	if next.err != nil {
		return next.err
	}
	for _, h := range slices.Clone(p.hosts) {
		if h.err != nil {
			p.leaveOut(h)
		}
		clear(h.wanted)
	}
	continued := p.Successor != ""
	p.Successor, p.Finished = label, false
	for role, had := range map[layout.Role]bool{layout.Server: p.ServerID != "", layout.Agent: p.Node != ""} {
		if had {
			next.wanted[role] = p.settingsFor(next.target, role)
		}
	}
	p.inPlace = next == p.host || next.isAt(ctx, p.Addresses...) ||
		len(p.services(func(s *service) bool { return missing(s) && slices.Contains(p.Addresses, s.name()) })) > 0
	return checkSuccessor(p.departure, next, p.hosts, p.cluster.Members, continued)
}

// prepare checks the successor before the old machine is touched.
func (p *replacement) prepare(ctx context.Context) error {
	if err := p.refuseOlderFile(); err != nil && len(p.services(missing)) > 0 {
		return err
	}
	added := 1
	if p.inPlace || p.next.services[layout.Server].member() {
		added = 0
	}
	if err := steps(ctx, func(ctx context.Context) error { return p.plan(ctx, added) }, p.installer.readCluster); err != nil {
		return err
	}
	if p.first().host == p.host && (p.inPlace || p.member == nil || !p.member.Healthy) {
		return fmt.Errorf("%s is the only server that responds to SSH, and another must stay: list one that does", p.host.label)
	}
	p.installer.interim = true
	fresh := p.services(func(s *service) bool { return missing(s) || listed(s) && slices.Contains(p.leaving(), s) })
	for _, s := range fresh {
		if p.inPlace { // the same machine keeps its settings
			s.kept, s.renewed = withoutJoining(s.settings), s.hasData()
		}
		if !s.hasData() {
			if err := p.inheritSettings(ctx, s); err != nil {
				return err
			}
		}
		p.installer.planMissing(s)
	}
	if err := p.planCopies(ctx); err != nil {
		return err
	}
	return p.installer.checkNew(ctx, fresh)
}

func (p *replacement) apply(ctx context.Context) error {
	work := map[replaceStep]step{
		saveRecord: p.save, removeLostServer: p.removeServer, joinSuccessor: p.join, switchServer: p.avoidHost,
		handOverRole: p.giveRole, copyData: p.copyVolumes, moveVolumes: p.moveVolumes, removeOld: p.takeOut, restoreData: p.fillVolumes,
	}
	for _, name := range orderReplacement(p.member, p.inPlace) {
		if err := work[name](ctx); err != nil {
			return err
		}
	}
	if p.ServerID != "" {
		if err := saveKubeconfig(ctx, p.removal.run, p.Kubeconfigs[0], p.Endpoint); err != nil {
			return err
		}
	}
	if err := steps(ctx, p.x.awaitRebuilds, p.finish); err != nil {
		return err
	}
	p.say("%s has replaced %s; the cluster has %d server(s) and %d node(s)", p.Successor, p.Removal.Name, len(p.cluster.Members), len(p.allNodes))
	if p.next.isAt(ctx, p.Addresses...) { // a cluster file that lists it is still right
		return dropRemoval(ctx, p.removal.run, p.Removal)
	}
	if p.file != "" {
		p.say("write %s in place of %s in %s; until then, `sheepctl cluster up` leaves both out", p.Successor, p.Removal.Name, p.file)
	}
	return nil
}

func (p *replacement) join(ctx context.Context) error {
	for _, gone := range p.removals {
		if gone.Name != p.Removal.Name && p.next.isAt(ctx, gone.Addresses...) {
			p.returning = append(p.returning, gone)
		}
	}
	return steps(ctx, p.installer.readCluster, p.installer.apply)
}
