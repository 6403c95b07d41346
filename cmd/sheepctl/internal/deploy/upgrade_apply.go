package deploy

import (
	"context"
	"fmt"
	"slices"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

func (u *upgrade) apply(ctx context.Context) error {
	if len(u.pending) == 0 {
		return nil
	}
	version := u.pending[0].host.version
	if u.leaderless {
		if err := steps(ctx, u.revive, u.checkUnlisted, u.saveBackup); err != nil {
			return err
		}
	} else if err := u.saveBackup(ctx); err != nil {
		return unchanged(err)
	}
	for {
		if err := u.await(ctx, u.Timeout, 1, func() error { return u.checkHealth(ctx) }); err != nil {
			return err
		}
		if len(u.pending) == 0 {
			u.say("upgraded to %s; all servers and listed nodes are healthy", version)
			return nil
		}
		next := u.pending[0]
		if stopped := u.services(u.isStoppedServer); len(stopped) > 0 { // the others may not have missed it yet
			next = stopped[0]
		}
		if err := u.restart(ctx, next); err != nil {
			return err
		}
	}
}

// revive starts the stopped servers together, because none can be healthy without a quorum.
func (u *upgrade) revive(ctx context.Context) error {
	return u.restart(ctx, u.services(u.isStoppedServer)...)
}

func (u *upgrade) stoppedAt() string {
	text := fmt.Sprintf("The upgrade stopped after %d of %d services. Old and new versions work together. To go back, "+
		"give --from with the old release, and --allow-downgrade. If all servers are upgraded and the command level "+
		"has risen, restore the backup from before the upgrade instead", u.done, u.done+len(u.pending))
	if u.saved {
		text += ". The backup is " + u.Backup
	}
	return text
}

// restart relies on the daemon: a leader hands over on SIGTERM, and an agent keeps its pods and VIPs.
func (u *upgrade) restart(ctx context.Context, services ...*service) (err error) {
	started := map[*service]string{}
	for i, s := range services {
		h := s.host
		h.say("upgrading %s (%d of %d)", titleOf(s, u.cluster), u.done+i+1, u.done+len(u.pending))
		if !u.replaced[h] {
			if err := do(ctx, h, remote.ReplacePrograms, remote.Release{Stage: h.stage, Packager: h.packager}); err != nil {
				return err
			}
			u.replaced[h] = true
		}
		if started[s], err = reload(ctx, s); err != nil {
			return unhealthyError(ctx, s, err)
		}
		s.running = "unknown"
	}
	u.updateLeaseServers()
	for _, s := range services {
		if err := awaitRestarted(ctx, u.run, s, started[s]); err != nil {
			return err
		}
		running, err := s.host.output(ctx, "/proc/"+started[s]+"/exe", "version")
		if err != nil && !failedThere(err) {
			return err
		}
		if versionIn(running) != s.host.version {
			return fmt.Errorf("%s: %s does not run %s; see systemctl cat %[2]s", s.host.label, s.role.Unit(), s.host.version)
		}
		if err := forgetGuess(ctx, s); err != nil {
			return err
		}
		s.host.say("%s %s is healthy", s.role, s.name())
		u.pending = slices.DeleteFunc(u.pending, func(other *service) bool { return other == s })
		u.done++
	}
	return nil
}
