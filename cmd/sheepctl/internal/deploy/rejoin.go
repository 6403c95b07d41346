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
func leftBehind(r *run, s *service) bool {
	return s.role == layout.Server && s.member() && s != r.first() &&
		(r.wasRemoved(s) || s.running == "" && slices.Contains(r.first().joined.LeftBehind, s.joined.ID))
}

// startFirst starts a first server that has its data, and installs what it lacks.
func (in *installer) startFirst(ctx context.Context) error {
	first := in.first()
	if err := in.install(ctx, first, "--timeout="+in.Timeout.String()); err != nil {
		return err
	}
	return steps(ctx, first.host.inspect, in.readCluster)
}

// renew makes a server count as missing. It keeps its name and settings.
func renew(s *service) {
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
			err = reset(ctx, s)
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
		if err := dropRemoval(ctx, in.run, gone); err != nil {
			return err
		}
	}
	in.returning = nil
	return nil
}

// reset sets a stopped server's data aside. It leaves a configuration that neither joins nor
// creates a cluster, and that `shepherd install` may replace.
func reset(ctx context.Context, s *service) error {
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

func dropRemoval(ctx context.Context, r *run, gone pending.Removal) error {
	return r.first().remove(ctx, configMapsPath+"/"+gone.ConfigMap().Name)
}
