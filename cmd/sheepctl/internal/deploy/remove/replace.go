package remove

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/access"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/install"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/transfer"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/session"
)

// replacement is a removal with a successor, which gets the roles of the old machine.
type replacement struct {
	*removal
	installer *install.Installer
	next      *machine.Host
	// inPlace says that the successor needs the old machine's name or address, so it joins last.
	inPlace bool

	x      *transfer.Transfer
	before []corev1.Pod // of the workloads that have a pod on the old node
	images []imported.Image
	// incoming is the bytes of the volumes that the successor gets, without the kept ones.
	incoming int64
	// lostKept has the kept volumes that the plan has named as lost.
	lostKept []types.UID
}

// Replace adds a machine with the roles of another, and removes that one.
func Replace(ctx context.Context, o session.Options, options Options, successor string) error {
	run := o.Begin()
	p := &replacement{removal: newRemoval(run, options), installer: install.New(run.Removals, run.Lock), x: transfer.New(run.Connection)}
	p.replacing = true
	findSuccessor := func(ctx context.Context) error { return p.findSuccessor(ctx, successor) }
	return run.Execute(ctx, session.Command{NeedsLeader: true, StoppedAt: p.stoppedAt, Leaving: p.leavingHost,
		Choose: []session.Step{p.find},
		Plan:   []session.Step{findSuccessor, p.prepare, p.announce},
		Act:    []session.Step{p.apply},
		Verify: []session.Step{p.proveWorkloads},
	})
}

// findSuccessor lists the new machine for the roles of the old one, and no other machine for any.
func (p *replacement) findSuccessor(ctx context.Context, label string) (err error) {
	p.next = p.ListedAs(label)
	if p.next == nil && label == p.Options.Name && p.found != nil && p.found.Err == nil { // it was reinstalled
		p.next = p.found
	} else if p.next == nil {
		if p.next, err = p.addHost(ctx, label, ""); err != nil {
			return err
		}
	}
	next := p.next
	if next.Err != nil {
		return next.Err
	}
	for _, h := range slices.Clone(p.Hosts) {
		if h.Err != nil {
			p.LeaveOut(h)
		}
		clear(h.Wanted)
	}
	continued := p.Successor != ""
	p.Successor, p.Finished = label, false
	for role, had := range map[layout.Role]bool{layout.Server: p.ServerID != "", layout.Agent: p.Node != ""} {
		if had {
			next.Wanted[role] = p.SettingsFor(next.Target, role)
		}
	}
	p.copiesKept = p.source() != nil
	p.inPlace = next == p.host || next.IsAt(ctx, p.Addresses...) ||
		len(p.Services(func(s *machine.Service) bool { return machine.Missing(s) && slices.Contains(p.Addresses, s.Name()) })) > 0
	return checkSuccessor(p.departure, next, p.Hosts, p.Cluster.Members, continued)
}

// prepare checks the successor before the old machine is touched.
func (p *replacement) prepare(ctx context.Context) error {
	if err := p.described.RefuseOlderFile(); err != nil && len(p.Services(machine.Missing)) > 0 {
		return err
	}
	added := 1
	if p.inPlace || p.next.Services[layout.Server].Member() {
		added = 0
	}
	if err := session.Steps(ctx, func(ctx context.Context) error { return p.plan(ctx, added) }, p.installer.ReadCluster); err != nil {
		return err
	}
	if p.First().Host == p.host && (p.inPlace || p.member == nil || !p.member.Healthy) {
		return fmt.Errorf("%s is the only server that responds to SSH, and another must stay: list one that does", p.host.Label)
	}
	p.installer.Interim = true
	fresh := p.Services(func(s *machine.Service) bool {
		isReinstalled := machine.Listed(s) && slices.Contains(p.leaving(), s)
		return machine.Missing(s) || isReinstalled
	})
	for _, s := range fresh {
		if p.inPlace { // the same machine keeps its settings
			s.Kept, s.Renewed = machine.WithoutJoining(s.Settings), s.HasData()
		}
		if !s.HasData() {
			if err := p.inheritSettings(ctx, s); err != nil {
				return err
			}
		}
		p.installer.PlanMissing(s)
	}
	if err := p.planCopies(ctx); err != nil {
		return err
	}
	return p.installer.CheckNew(ctx, fresh)
}

func (p *replacement) apply(ctx context.Context) error {
	work := map[replaceStep]session.Step{
		saveRecord: p.save, removeLostServer: p.removeServer, joinSuccessor: p.join, switchServer: p.avoidHost,
		handOverRole: p.giveRole, copyData: p.copyVolumes, moveVolumes: p.moveVolumes, removeOld: p.takeOut, restoreData: p.fillVolumes,
	}
	for _, name := range orderReplacement(p.member, p.inPlace) {
		if err := work[name](ctx); err != nil {
			return err
		}
	}
	if p.ServerID != "" {
		if err := access.SaveKubeconfig(ctx, p.removal.Connection, p.Kubeconfigs[0], p.Endpoint); err != nil {
			return err
		}
	}
	if err := session.Steps(ctx, p.x.AwaitRebuilds, p.eraseCredentials, p.finish); err != nil {
		return err
	}
	p.Say("%s has replaced %s; the cluster has %d server(s) and %d node(s)", p.Successor, p.Removal.Name, len(p.Cluster.Members), len(p.allNodes))
	if p.next.IsAt(ctx, p.Addresses...) { // a cluster file that lists it is still right
		return install.DropRemoval(ctx, p.removal.Connection, p.Removal)
	}
	if p.FileName != "" {
		p.Say("write %s in place of %s in %s; until then, `sheepctl cluster up` leaves both out", p.Successor, p.Removal.Name, p.FileName)
	}
	return nil
}

func (p *replacement) join(ctx context.Context) error {
	for _, gone := range p.removals.List {
		if gone.Name != p.Removal.Name && p.next.IsAt(ctx, gone.Addresses...) {
			p.removals.Returning = append(p.removals.Returning, gone)
		}
	}
	return session.Steps(ctx, p.installer.ReadCluster, p.installer.Apply)
}
