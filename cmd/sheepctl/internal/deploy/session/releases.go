package session

import (
	"context"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/internal/support"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
)

// refuseOldServers asks the programs themselves, because an old cluster may have no leader, or lack what the API
// requests need. A damaged program says nothing, and passes, because the command may be its repair.
func (r *Session) refuseOldServers(ctx context.Context, c Command) error {
	for _, s := range serversToJudge(r.Hosts, c) {
		version, err := s.Version(ctx)
		if err != nil {
			return err
		}
		if version == "" {
			continue
		}
		if err := support.CheckServer(s.Name(), version); err != nil {
			return err
		}
	}
	return nil
}

// serversToJudge returns those that the command works with, or whose programs it replaces.
func serversToJudge(hosts machine.Fleet, c Command) []*machine.Service {
	return hosts.Services(func(s *machine.Service) bool {
		if s.Role != layout.Server || s.Host.Err != nil || s.Host.Bin == "" {
			return false
		}
		isLeaving := c.Leaving != nil && c.Leaving() == s.Host
		if isLeaving && s != hosts.First() {
			return false
		}
		if s.Running != "" {
			return true
		}
		return c.ReplacesPrograms && s.HasData() // `shepherd install` would refuse it halfway
	})
}
