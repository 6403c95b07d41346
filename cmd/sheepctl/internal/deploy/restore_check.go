package deploy

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/pending"
)

// selectHosts needs the machines that become servers. Workers may be lost.
func (t *restore) selectHosts(ctx context.Context) (err error) {
	if t.removals, err = pending.Removals(t.saved.ConfigMaps); err != nil {
		return err
	}
	if err := t.leaveOutRemoved(ctx); err != nil {
		return err
	}
	var errs []error
	for i, h := range slices.Clone(t.hosts) {
		switch {
		case h.err == nil:
		case errors.Is(h.err, errNoExecutor):
			errs = append(errs, h.err)
		case h.wanted[layout.Server] != nil && (!h.anyRole || i < defaultServers):
			errs = append(errs, fmt.Errorf("%w\n  If %s is lost, switch it off and list another machine in its place", h.err, h.label))
		default:
			t.say("warning: this worker is left out: %v", h.err)
			t.leaveOut(h)
		}
	}
	for _, s := range t.services((*service).member) {
		if s.joined.ClusterID != t.backup.Header.ClusterID {
			errs = append(errs, fmt.Errorf("%s is %s %s of cluster %s, but the backup is of cluster %s: check both. To give the machine to the restored cluster, first remove Shepherd and its data from it",
				s.host.label, s.role, s.name(), s.joined.ClusterID, t.backup.Header.ClusterID))
		}
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	// An old server goes first: workers that are not listed know its address.
	if old := t.services(func(s *service) bool { return s.role == layout.Server && listed(s) && s.existed() }); len(old) > 0 {
		t.putFirst(old[0].host)
	}
	if t.first().host.wanted[layout.Server] == nil {
		return errors.New("no listed machine can become a server: give --servers")
	}
	return t.checkNames()
}

// chooseRoles narrows a list of machines to three servers, of which the old ones stay. A service
// without data keeps the settings that it finds.
func (t *restore) chooseRoles() {
	if t.decided.SameRoles {
		t.takeRoles()
	} else {
		slices.SortStableFunc(t.hosts[1:], func(a, b *host) int { // chooseServers takes the first that it finds
			rank := map[bool]int{true: 0, false: 1}
			return rank[a.services[layout.Server].existed()] - rank[b.services[layout.Server].existed()]
		})
		chooseServers(t.hosts, 0)
	}
	for _, s := range t.services(missing) {
		s.kept = withoutJoining(s.settings)
		h, server := s.host, s.host.services[layout.Server]
		old := t.machine(server.name())
		dedicated := old != nil && !old.Worker && server.existed() && t.predecessor(h) == nil
		if s.role == layout.Agent && dedicated && h.anyRole && !t.machinesInFile {
			h.say(staysDedicated)
			delete(h.wanted, s.role)
		}
	}
}

// plan checks every machine before any is changed.
func (t *restore) plan(ctx context.Context) error {
	if err := steps(ctx, t.pair, t.follow); err != nil {
		return err
	}
	first := t.first()
	t.address = first.joined.Address
	t.old = t.services(func(s *service) bool { return s.role == layout.Server && (s.hasData() || listed(s)) })
	if err := steps(ctx, t.planSettings, t.sendBackup, t.checkUnlisted, t.planAPIAddress, t.planVIP, t.planNodes); err != nil {
		return err
	}
	t.show(planRollback(t.old, t.backup.Header.Created))
	for _, s := range t.old {
		if listed(s) {
			renew(s)
		}
	}
	if t.address == "" {
		if address := first.sshAdvertise()["advertise"]; address != nil { // the CIDRs are the backup's
			first.kept = merged(first.kept, layout.Settings{"advertise": address})
			first.guessed = true
		}
	}
	first.host.say("will restore the backup as server %s", first.name())
	for _, s := range t.services(func(s *service) bool { return missing(s) && s != first }) {
		t.installer.planMissing(s)
	}
	for _, h := range hostsOf(t.services(func(s *service) bool { return listed(s) || s.member() })) {
		if err := t.planPrograms(ctx, h); err != nil {
			return err
		}
	}
	return t.installer.checkNew(ctx, t.services(missing))
}

// sendBackup lets the release that will restore the backup read it first.
func (t *restore) sendBackup(ctx context.Context) error {
	h := t.first().host
	if err := h.upload(ctx); err != nil {
		return err
	}
	if err := h.send(ctx, t.File, "backup", 0o600); err != nil {
		return err
	}
	return h.readBackup(ctx, t.Passphrase.Text())
}

// planPrograms gives a machine that has Shepherd already the release that is uploaded.
func (t *restore) planPrograms(ctx context.Context, h *host) error {
	if h.bin == "" {
		return nil
	}
	installed, err := h.installed(ctx)
	installed = orEarlier(installed)
	if err != nil || keepsPrograms(h, installed, t.first().host.version, t.From != "") {
		return err
	}
	if err := h.upload(ctx); err != nil || installed == h.version {
		return err
	}
	if agent := h.services[layout.Agent]; agent.member() {
		if err := checkSettings(ctx, agent, agent.role.Config()); err != nil {
			return fmt.Errorf("%w\n%s cannot read %s there: remove the settings that it lacks", err, h.version, agent.role.Config())
		}
	}
	p, err := planRelease(h, installed)
	if err != nil {
		return err
	}
	t.show(p)
	t.outdated = append(t.outdated, h)
	for _, s := range h.services {
		s.renewed = true
	}
	return nil
}

// checkUnlisted refuses to create a second cluster beside old servers that still run. It also notes their restore epoch.
func (t *restore) checkUnlisted(ctx context.Context) error {
	servers := slices.Clone(t.backup.Servers)
	for _, s := range t.services(serves) {
		var status wire.ClusterStatus
		if s.get(ctx, wire.PathStatus, &status) == nil { // a broken server knows no more than the backup
			for _, m := range status.Members {
				servers = append(servers, wire.Server{Name: m.Name, Address: m.Address})
				t.oldEpoch = max(t.oldEpoch, m.Epoch)
			}
			break
		}
	}
	asked := map[string]bool{}
	for _, s := range t.old {
		asked[s.joined.Address] = true
		asked[net.JoinHostPort(s.host.address, "9876")] = true
	}
	for _, s := range servers {
		if t.former = append(t.former, s.Address); asked[s.Address] {
			continue
		}
		asked[s.Address] = true
		switch runs, err := t.oldClusterResponds(ctx, s.Address); {
		case err != nil:
			return err
		case runs:
			return fmt.Errorf("the old server %s at %s still runs, and is not listed. It would form a second cluster: list it, or stop it with `systemctl disable --now shepherd-server`", s.Name, s.Address)
		}
		t.cost("the old server %s at %s is not listed and does not respond. Make sure that it is off and stays off, or there will be two clusters", s.Name, s.Address)
	}
	return t.checkSharedAddresses(ctx)
}

// oldClusterResponds asks from the first server's machine, and trusts only the backup's CA.
func (t *restore) oldClusterResponds(ctx context.Context, address string) (bool, error) {
	conn, err := t.first().host.dialTLS(ctx, address, trusting(t.backup.CA.CertPEM()))
	if err == nil {
		_ = conn.Close() // the handshake was the question
		return true, nil
	}
	if errors.Is(err, errNoServer) {
		return false, ctx.Err()
	}
	return false, err
}

func (t *restore) planSettings(context.Context) (err error) {
	t.first().kept, err = firstSettings(t.hosts, t.saved)
	return err
}

// planNodes compares the backup's nodes with the listed machines.
func (t *restore) planNodes(ctx context.Context) error {
	t.show(planAbsentNodes(t.hosts, t.saved.Nodes, t.x.heirs))
	for _, s := range t.services(func(s *service) bool { return s.role == layout.Agent && (listed(s) || s.member()) }) {
		refused, err := t.refuses(ctx, s)
		if err != nil {
			return err
		}
		if refused {
			t.released = append(t.released, s.name())
		}
	}
	return nil
}
