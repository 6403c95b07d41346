package up

import (
	"context"
	"slices"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/install"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
)

// The machines that were away while the cluster's CA was replaced. Package install says why they need this.

// chooseCurrentServer keeps such a server from speaking for the cluster.
func (u *up) chooseCurrentServer(ctx context.Context) error {
	var newest *machine.Service
	var most int
	for _, s := range u.Services(func(s *machine.Service) bool { return s.Role == layout.Server && s.Member() }) {
		ca, err := install.IssuerOf(ctx, s)
		if err != nil {
			return err
		}
		if ca != nil && ca.Replacements() > most {
			newest, most = s, ca.Replacements()
		}
	}
	u.caReplaced = newest != nil
	if !u.caReplaced || !u.First().Member() {
		return nil
	}
	isLeaderless := u.finder.ChooseFirst(ctx, nil) != nil // a later step starts the servers, or says why it cannot
	if isLeaderless && !u.LeavesBehind(u.First()) {
		u.PutFirst(newest.Host)
	}
	return ctx.Err()
}

// planCARejoins finds them. A server among them counts as missing.
func (u *up) planCARejoins(ctx context.Context) error {
	staysStopped := u.DryRun && u.First().Running == ""
	if !u.First().Member() || staysStopped {
		return nil
	}
	var status wire.ClusterStatus
	if u.caReplaced {
		status, _ = u.First().Status(ctx) // without it, only the certificates tell
	}
	services := u.Services(u.mayHaveMissedCA)
	withOtherCA, err := machine.Map(services, func(s *machine.Service) (bool, error) { return u.installer.HasOtherCA(ctx, s) })
	if err != nil {
		return err
	}
	for i, s := range services {
		hasOtherCA := withOtherCA[i]
		_, notMember := s.In(status)
		wasDropped := s.Role == layout.Server && status.Leader != "" && notMember != nil && s.Joined.Entered // after it had got the new CA
		switch {
		case s.Role == layout.Agent && hasOtherCA:
			s.Host.Say("agent %s has another CA than the cluster, and will join again with its pods", s.Name())
			u.recertified = append(u.recertified, s)
		case hasOtherCA || wasDropped:
			s.Host.Say("the cluster went on without server %s; its data will be set aside", s.Name())
			if !machine.Listed(s) {
				s.Host.Wanted[s.Role] = u.SettingsFor(s.Host.Target, s.Role)
			}
			install.Renew(s)
			u.installer.Rejoining = append(u.installer.Rejoining, s)
		}
	}
	return nil
}

// mayHaveMissedCA includes the server on a node's machine if the user has listed nothing: the members no longer name it.
func (u *up) mayHaveMissedCA(s *machine.Service) bool {
	if !s.Member() || s == u.First() {
		return false
	}
	wasForgotten := u.Discovered && u.caReplaced && s.Role == layout.Server && !u.removals.WasRemoved(s)
	return machine.Listed(s) || wasForgotten
}

// recertify lets the agents join again. A join does not use an agent's own list of servers, so its settings must name one.
func (u *up) recertify(ctx context.Context) error {
	if len(u.recertified) == 0 {
		return nil
	}
	if err := u.installer.ReadCluster(ctx); err != nil {
		return err
	}
	return machine.Each(u.recertified, func(s *machine.Service) error {
		if err := u.installer.Recertify(ctx, s); err != nil {
			return err
		}
		isNamed := func(m wire.Member) bool { return m.Healthy && slices.Contains(s.Settings["join"], m.Address) }
		if slices.ContainsFunc(u.Cluster.Members, isNamed) {
			return nil
		}
		return u.rejoinAt(ctx, s, joinAddresses(s.Settings["join"], u.Cluster.Members))
	})
}
