package deploy

import (
	"context"
	"slices"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/pending"
)

// leftBehind reports whether a server seems to hold the data of a member that was removed, or that
// a restore or recovery has superseded. Started as it is, it could form a second cluster. One
// that runs and was superseded joins again by itself.
func (r *run) leftBehind(s *service) bool {
	return s.role == layout.Server && s.member() && s != r.first() &&
		(r.wasRemoved(s) || s.running == "" && slices.Contains(r.first().joined.LeftBehind, s.joined.ID))
}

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

// startFirst starts a first server that has its data, and installs what it lacks.
func (in *installer) startFirst(ctx context.Context) error {
	first := in.first()
	if err := in.install(ctx, first, "--timeout="+in.Timeout.String()); err != nil {
		return err
	}
	return steps(ctx, first.host.inspect, in.readCluster)
}

// planRejoins makes the servers that the cluster has left behind count as missing.
func (u *up) planRejoins(ctx context.Context) error {
	unread := !u.removalsRead && u.hasFile() && len(u.services(missing)) > 0 // no server was running at first
	if !u.first().member() || u.DryRun && u.first().running == "" || !unread && len(u.returning)+len(u.services(u.leftBehind)) == 0 {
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
	for _, s := range u.services(func(s *service) bool { return listed(s) && u.leftBehind(s) }) {
		if _, err := s.in(u.cluster); err != nil {
			s.host.say("the cluster went on without server %s; its data will be set aside", s.name())
			s.renew()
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

// renew makes a server count as missing. It keeps its name and settings.
func (s *service) renew() {
	s.kept = merged(s.kept, withoutJoining(s.settings))
	if s.member() && s.name() != s.host.defaultName() {
		s.kept["name"] = []string{s.name()}
	}
	s.renewed = s.existed()
	s.joined, s.damaged = membership{}, nil
}

// prepareRejoins clears the way for the services that planRejoins has found.
func (in *installer) prepareRejoins(ctx context.Context) error {
	for _, s := range in.rejoining {
		var err error
		if s.role == layout.Agent {
			err = in.sendToken(ctx, s)
		} else if err = s.stop(ctx); err == nil {
			err = s.reset(ctx)
		}
		if err != nil {
			return err
		}
	}
	in.rejoining = nil
	for _, gone := range in.returning {
		if !gone.Finished && gone.Node != "" { // the removal may have cordoned it
			in.say("the removal of %s is given up; if its node is still cordoned, run `sheepctl uncordon %s`", gone.Name, gone.Node)
		}
		if err := in.dropRemoval(ctx, gone); err != nil {
			return err
		}
	}
	in.returning = nil
	return nil
}

// reset sets a stopped server's data aside. It leaves a configuration that neither joins nor
// creates a cluster, and that `shepherd install` may replace.
func (s *service) reset(ctx context.Context) error {
	if err := s.setAside(ctx, true); err != nil {
		return err
	}
	s.settings = merged(s.kept, s.host.wanted[s.role])
	return s.host.write(ctx, s.role.Config(), layout.Header+s.settings.YAML())
}

// sendToken gives an agent a valid token. It reads the file whenever it must join again.
func (in *installer) sendToken(ctx context.Context, s *service) error {
	path := s.settings.Get("token-file")
	if path == "" {
		return nil
	}
	return s.host.write(ctx, path, in.tokens[layout.Agent])
}

func (r *run) dropRemoval(ctx context.Context, gone pending.Removal) error {
	return r.first().remove(ctx, configMapsPath+"/"+gone.ConfigMap().Name)
}
