package deploy

import (
	"context"
	"slices"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/pending"
)

// startRestored starts a first server that `sheepctl backup restore` has written, although its
// unit is disabled or missing.
func (u *up) startRestored(ctx context.Context) error {
	first := u.first()
	others := u.services(func(s *service) bool { return s.role == layout.Server && s.member() && s != first })
	if u.DryRun || first.running != "" || len(first.joined.LeftBehind) == 0 || len(others) > 0 && !u.leavesBehind(first) {
		return nil
	}
	if _, err := first.status(ctx); err == nil { // it was started by hand, or just now
		return nil
	}
	if first.host.bin != "" {
		_, err := first.systemctl(ctx, "--quiet", "enable", "--now")
		return err
	}
	return steps(ctx, first.host.upload, u.installer.startFirst)
}

// planRejoins makes the servers that the cluster has left behind count as missing.
func (u *up) planRejoins(ctx context.Context) error {
	unread := !u.removalsRead && u.hasFile() && len(u.services(missing)) > 0 // no server was running at first
	if !u.first().member() || u.DryRun && u.first().running == "" || !unread && len(u.returning)+len(u.services(func(s *service) bool { return leftBehind(u.run, s) })) == 0 {
		return nil
	}
	if err := u.installer.readCluster(ctx); err != nil {
		return err
	}
	if unread {
		if err := u.readRemovals(ctx, u.first()); err != nil {
			return err
		}
		if err := u.leaveOutRemoved(ctx); err != nil {
			return err
		}
	}
	for _, s := range u.services(func(s *service) bool { return listed(s) && leftBehind(u.run, s) }) {
		if _, err := s.in(u.cluster); err != nil {
			s.host.say("the cluster went on without server %s; its data will be set aside", s.name())
			renew(s)
			u.installer.rejoining = append(u.installer.rejoining, s)
		} else if err := u.start(ctx, s); err != nil { // the removal or recovery did not happen
			return err
		}
	}
	// The agent of a machine that was removed while it was off has revoked credentials.
	for _, s := range u.services(func(s *service) bool { return listed(s) && s.role == layout.Agent && s.member() }) {
		if slices.ContainsFunc(u.returning, func(gone pending.Removal) bool { return gone.Finished && gone.Offline && gone.Node == s.name() }) {
			u.installer.rejoining = append(u.installer.rejoining, s)
		}
	}
	return nil
}
