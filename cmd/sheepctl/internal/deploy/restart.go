package deploy

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
)

// stablePolls is how many health checks in a row a restarted service must pass, a second apart.
const stablePolls = 3

// replaceScripts replace the programs without a restart, by packager. A package of the earlier
// name, shepherd, cannot replace shepherd-cluster, so a downgrade to it removes that first.
var replaceScripts = map[string]string{
	"": `"$1/shepherd" install`,
	"deb": `export SHEPHERD_NO_RESTART=1
if [ "$(dpkg-deb --field "$1/shepherd.deb" Package)" = shepherd ] && dpkg --status shepherd-cluster >/dev/null 2>&1; then dpkg --remove shepherd-cluster; fi
dpkg --force-confold --install "$1/shepherd.deb"`,
	"rpm": `export SHEPHERD_NO_RESTART=1
if [ "$(rpm -qp --queryformat '%{NAME}' "$1/shepherd.rpm")" = shepherd ] && rpm --quiet -q shepherd-cluster; then rpm --erase shepherd-cluster; fi
rpm --upgrade --oldpackage --replacepkgs "$1/shepherd.rpm"`,
}

func (u *upgrade) apply(ctx context.Context) error {
	total, version := len(u.pending), u.pending[0].host.version
	for {
		err := u.await(ctx, u.Timeout, 1, func() error { return u.checkHealth(ctx) })
		if err == nil && len(u.pending) == 0 {
			u.say("upgraded to %s; all servers and listed nodes are healthy", version)
			return nil
		}
		done := total - len(u.pending)
		if err == nil {
			s := u.pending[0]
			s.host.say("upgrading %s (%d of %d)", u.describe(s), done+1, total)
			err = u.restart(ctx, s)
		}
		if err != nil {
			return fmt.Errorf("%w\nThe upgrade stopped after %d of %d services. Old and new versions work together: repair this, and run the command again. The backup is %s",
				err, done, total, u.Backup)
		}
		u.pending = u.pending[1:]
	}
}

// restart relies on the daemon: a leader hands over on SIGTERM, and an agent leaves its pods running.
func (u *upgrade) restart(ctx context.Context, s *service) error {
	h := s.host
	if !u.replaced[h] {
		if err := h.do(ctx, nil, replaceScripts[h.packager], h.stage); err != nil {
			return err
		}
		u.replaced[h] = true
	}
	started, err := h.output(ctx, `systemctl daemon-reload; systemctl restart "$1"; `+mainPID, s.role.Unit())
	if err != nil {
		return s.unhealthy(ctx, err)
	}
	check := map[layout.Role]func(context.Context, *service) error{layout.Server: u.checkServer, layout.Agent: u.checkAgent}[s.role]
	if err := u.awaitRestarted(ctx, s, started, func() error { return check(ctx, s) }); err != nil {
		return err
	}
	h.say("%s %s is healthy", s.role, s.name())
	return nil
}

const mainPID = `systemctl show --value -p MainPID "$1"`

// awaitRestarted waits until the process that was started passes check steadily.
func (r *run) awaitRestarted(ctx context.Context, s *service, started string, check func() error) error {
	err := r.await(ctx, r.Timeout, stablePolls, func() error {
		switch pid, err := s.host.output(ctx, mainPID, s.role.Unit()); {
		case err != nil:
			return err
		case pid != started || pid == "0\n":
			return permanent{errors.New("it exited")}
		}
		return check()
	})
	if err != nil {
		return s.unhealthy(ctx, err)
	}
	return nil
}

// unhealthy adds the end of the service's log to the cause.
func (s *service) unhealthy(ctx context.Context, cause error) error {
	log, err := s.host.output(ctx, `journalctl --unit "$1" --lines=10 --output=cat --no-pager`, s.role.Unit())
	return errors.Join(fmt.Errorf("%s: %s %s is not healthy after its restart: %w. Its log ends with:\n%s", s.host.label, s.role, s.name(), cause, printable(log)), err)
}

// checkServer asks the server itself, because older ones do not pass its version on.
func (u *upgrade) checkServer(ctx context.Context, s *service) error {
	before, err := s.in(u.cluster)
	if err != nil {
		return err
	}
	itself := "--server=https://" + before.Address
	status, err := s.status(ctx, itself)
	if err != nil {
		return err
	}
	m, err := s.in(status)
	if err != nil {
		return err
	}
	if m.Version != s.host.version {
		return permanent{fmt.Errorf("it runs %s, not %s; see `systemctl cat %s`", orEarlier(m.Version), s.host.version, s.role.Unit())}
	}
	// A linearizable read succeeds only once it has applied all that is committed.
	return errors.Join(healthyVoters(m), s.get(ctx, "/api/v1/namespaces/default", nil, itself))
}

// checkAgent needs a response from the new process.
func (u *upgrade) checkAgent(ctx context.Context, s *service) error {
	nodes, err := u.nodes(ctx, []*service{s})
	if err != nil {
		return err
	}
	for _, node := range nodes {
		if runs := node.Status.NodeInfo.ContainerRuntimeVersion; node.Name == s.name() && runs != "shepherd://"+strings.TrimPrefix(s.host.version, "v") {
			return fmt.Errorf("node %s still reports %s", node.Name, runs)
		}
	}
	return u.pingAgents(ctx, s)
}
