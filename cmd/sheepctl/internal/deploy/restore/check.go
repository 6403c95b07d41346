package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/clusterfile"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/install"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/session"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/pending"
)

// selectHosts needs the machines that become servers. Workers may be lost.
func (t *restore) selectHosts(ctx context.Context) (err error) {
	if t.removals.List, err = pending.Removals(t.saved.ConfigMaps); err != nil {
		return err
	}
	if err := t.removals.LeaveOutRemoved(ctx); err != nil {
		return err
	}
	var errs []error
	for i, h := range slices.Clone(t.Hosts) {
		switch {
		case h.Err == nil:
		case errors.Is(h.Err, machine.ErrNoExecutor):
			errs = append(errs, h.Err)
		case h.Wanted[layout.Server] != nil && (!h.AnyRole || i < clusterfile.DefaultServers):
			errs = append(errs, fmt.Errorf("%w\n  If %s is lost, switch it off and list another machine in its place", h.Err, h.Label))
		default:
			t.Say("warning: this worker is left out: %v", h.Err)
			t.LeaveOut(h)
		}
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	if err := t.rehearsals.blank(ctx, t.Rehearse); err != nil {
		return err
	}
	if err := t.checkMembers(ctx); err != nil {
		return err
	}
	// An old server goes first: workers that are not listed know its address.
	if old := t.Services(func(s *machine.Service) bool { return s.Role == layout.Server && machine.Listed(s) && s.Existed() }); len(old) > 0 {
		t.PutFirst(old[0].Host)
	}
	if t.First().Host.Wanted[layout.Server] == nil {
		return errors.New("no listed machine can become a server: give --servers")
	}
	return t.CheckNames()
}

// checkMembers refuses the machines of other clusters.
func (t *restore) checkMembers(ctx context.Context) error {
	if t.Rehearse {
		return t.checkSpares(ctx)
	}
	var errs []error
	for _, s := range t.Services((*machine.Service).Member) {
		if s.Joined.ClusterID != t.backup.Header.ClusterID {
			errs = append(errs, fmt.Errorf("%s is %s %s of cluster %s, but the backup is of cluster %s: check both. To give the machine to the restored cluster, first remove Shepherd and its data from it",
				s.Host.Label, s.Role, s.Name(), s.Joined.ClusterID, t.backup.Header.ClusterID))
		}
	}
	return errors.Join(errs...)
}

// chooseRoles narrows a list of machines to three servers, of which the old ones stay. A service
// without data keeps the settings that it finds.
func (t *restore) chooseRoles() {
	if t.decided.SameRoles {
		t.takeRoles()
	} else {
		slices.SortStableFunc(t.Hosts[1:], func(a, b *machine.Host) int { // ChooseServers takes the first that it finds
			rank := map[bool]int{true: 0, false: 1}
			return rank[a.Services[layout.Server].Existed()] - rank[b.Services[layout.Server].Existed()]
		})
		session.ChooseServers(t.Hosts, 0)
	}
	for _, s := range t.Services(machine.Missing) {
		s.Kept = machine.WithoutJoining(s.Settings)
		h, server := s.Host, s.Host.Services[layout.Server]
		old := t.machine(server.Name())
		dedicated := old != nil && !old.Worker && server.Existed() && t.predecessor(h) == nil
		if s.Role == layout.Agent && dedicated && h.AnyRole && !t.MachinesInFile {
			h.Say(session.StaysDedicated)
			delete(h.Wanted, s.Role)
		}
	}
}

// plan checks every machine before any is changed.
func (t *restore) plan(ctx context.Context) error {
	if err := session.Steps(ctx, t.pair, t.follow); err != nil {
		return err
	}
	first := t.First()
	t.address = first.Joined.Address
	t.old.listed = t.Services(func(s *machine.Service) bool { return s.Role == layout.Server && (s.HasData() || machine.Listed(s)) })
	checks := []session.Step{t.planSettings, t.sendBackup, t.old.checkUnlisted, t.planAPIAddress, t.planVIP, t.planNodes}
	if t.Rehearse {
		checks = []session.Step{t.planSettings, t.sendBackup, t.planNodes}
	}
	if err := session.Steps(ctx, checks...); err != nil {
		return err
	}
	t.Show(planRollback(t.old.listed, t.backup.Header.Created))
	for _, s := range t.old.listed {
		if machine.Listed(s) {
			install.Renew(s)
		}
	}
	if t.address == "" {
		if address := first.SSHAdvertise()["advertise"]; address != nil { // the CIDRs are the backup's
			first.Kept = machine.Merged(first.Kept, layout.Settings{"advertise": address})
			first.Guessed = true
		}
	}
	first.Host.Say("will restore the backup as server %s", first.Name())
	for _, s := range t.Services(func(s *machine.Service) bool { return machine.Missing(s) && s != first }) {
		t.installer.PlanMissing(s)
	}
	for _, h := range machine.HostsOf(t.Services(func(s *machine.Service) bool { return machine.Listed(s) || s.Member() })) {
		if err := t.planPrograms(ctx, h); err != nil {
			return err
		}
	}
	return t.installer.CheckNew(ctx, t.Services(machine.Missing))
}

// sendBackup lets the release that will restore the backup read it first.
func (t *restore) sendBackup(ctx context.Context) error {
	h := t.First().Host
	if err := h.Upload(ctx); err != nil {
		return err
	}
	if err := h.Send(ctx, t.File, "backup", 0o600); err != nil {
		return err
	}
	return h.ReadBackup(ctx, t.Passphrase.Text())
}

// planPrograms gives a machine that has Shepherd already the release that is uploaded.
func (t *restore) planPrograms(ctx context.Context, h *machine.Host) error {
	if h.Bin == "" {
		return nil
	}
	installed, err := h.Installed(ctx)
	installed = cmp.Or(installed, "damaged programs")
	if err != nil || keepsPrograms(h, installed, t.First().Host.Version, t.From != "") {
		return err
	}
	if err := h.Upload(ctx); err != nil || installed == h.Version {
		return err
	}
	if agent := h.Services[layout.Agent]; agent.Member() {
		if err := install.CheckSettings(ctx, agent, agent.Role.Config()); err != nil {
			return fmt.Errorf("%w\n%s cannot read %s there: remove the settings that it lacks", err, h.Version, agent.Role.Config())
		}
	}
	p, err := planRelease(h, installed)
	if err != nil {
		return err
	}
	t.Show(p)
	t.outdated = append(t.outdated, h)
	for _, s := range h.Services {
		s.Renewed = true
	}
	return nil
}

func (t *restore) planSettings(context.Context) (err error) {
	t.First().Kept, err = firstSettings(t.Hosts, t.saved)
	return err
}

// planNodes compares the backup's nodes with the listed machines.
func (t *restore) planNodes(ctx context.Context) error {
	if !t.Rehearse {
		t.Show(planAbsentNodes(t.Hosts, t.saved.Nodes, t.x.Heirs))
	}
	for _, s := range t.Services(func(s *machine.Service) bool { return s.Role == layout.Agent && (machine.Listed(s) || s.Member()) }) {
		refused, err := t.refuses(ctx, s)
		if err != nil {
			return err
		}
		if refused {
			t.released = append(t.released, s.Name())
		}
	}
	return nil
}
