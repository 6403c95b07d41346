package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
)

// selectTargets needs the machines that are to be rebooted, and one server.
func (b *reboot) selectTargets(ctx context.Context) error {
	b.targets = nil
	var hosts []*host
	if len(b.Names) == 0 {
		if err := b.selectListed(ctx); err != nil {
			return fmt.Errorf("%w\nTo reboot only some machines, name them", err)
		}
		hosts = b.hosts
	}
	for _, name := range b.Names {
		h := b.listedAs(name)
		if h == nil {
			return errors.Join(fmt.Errorf("%s is none of the machines %s", name, some(labels(b.hosts))), b.failedLogins())
		}
		if !slices.Contains(hosts, h) {
			hosts = append(hosts, h)
		}
	}
	keepJoinedRoles(b.hosts)
	for _, h := range hosts {
		b.targets = append(b.targets, &rebootTarget{host: h})
	}
	if err := each(b.targets, func(t *rebootTarget) error { return t.examine(ctx) }); err != nil {
		return err
	}
	return b.selectReachable(ctx)
}

// isBooting reports whether an interrupted run may have left a machine in its reboot.
func (b *reboot) isBooting(ctx context.Context) bool {
	if b.DryRun || len(b.hosts) == 0 {
		return false
	}
	if !b.first().serves() || b.readProgress(ctx) != nil { // the progress is away with the quorum
		if slices.ContainsFunc(b.hosts, func(h *host) bool { return exitOf(h.err).away || h.state == "starting" || h.state == "stopping" }) {
			b.sayOnce("the cluster does not respond; waiting up to %v, in case a server is booting", b.Timeout)
			b.lastAway = time.Now()
		}
		return time.Since(b.lastAway) < time.Minute // sshd starts before the server
	}
	for id, p := range b.progress {
		back := b.services(func(s *service) bool { return s.host.err == nil && s.progressID() == id })
		if p.BootID != "" && !p.Done && len(back) == 0 {
			b.sayOnce("an interrupted run has rebooted %s; waiting up to %v for its machine", id, b.Timeout)
			return true
		}
	}
	return false
}

// examine refuses a machine whose services would not come back as they are.
func (t *rebootTarget) examine(ctx context.Context) (err error) {
	if t.state == "stopping" {
		t.err = fmt.Errorf("%s is shutting down", t.label)
	}
	if t.err != nil {
		return t.err
	}
	for role, own := range map[layout.Role]**service{layout.Server: &t.server, layout.Agent: &t.agent} {
		s := t.services[role]
		if s.damaged != nil {
			return s.damaged
		}
		if !s.member() || s.running == "" && !listed(s) { // a role that it had earlier
			continue
		}
		if s.onTrial {
			return fmt.Errorf("%s: a change of settings was interrupted: finish it with `sheepctl cluster up` first", t.label)
		}
		const script = `[ "$(systemctl is-enabled "$1")" = enabled ] || { echo "$1 would not start after a reboot: run systemctl enable $1 there" >&2; exit 1; }`
		if err := t.do(ctx, nil, script, role.Unit()); err != nil {
			return err
		}
		*own = s
	}
	if t.server == nil && t.agent == nil {
		return fmt.Errorf("%s is not a machine of the cluster: leave it out", t.label)
	}
	t.bootID, err = t.ask(ctx, readBootID)
	ownID, _ := os.ReadFile("/proc/sys/kernel/random/boot_id") // only Linux has it
	ownName, _ := os.Hostname()                                // containers share the boot ID
	t.isLocal = strings.TrimSpace(string(ownID)) == t.bootID && ownName == t.hostname
	return err
}

// plan orders the machines, and says what their reboots cost.
func (b *reboot) plan(ctx context.Context) error {
	if err := b.readProgress(ctx); err != nil {
		return err
	}
	for _, t := range b.targets {
		t.rebootProgress = b.progress[t.progressID()].resumed(b.Command, time.Now())
	}
	err := b.await(ctx, min(b.Timeout, 30*time.Second), 1, func() error {
		if err := b.chooseFirst(ctx, nil); err != nil {
			return err
		}
		slices.SortStableFunc(b.targets, func(x, y *rebootTarget) int { return b.rank(x) - b.rank(y) })
		return b.checkQuorum()
	})
	if err != nil {
		return err
	}
	var pending []string
	for _, t := range b.targets {
		switch {
		case t.Done:
			t.say("was rebooted by the interrupted run, and is skipped")
			continue
		case t.rebooted():
			t.say("was rebooted by the interrupted run; its health will be checked")
			continue
		case t.isLocal:
			t.say("warning: this command runs there, so it goes last. After its reboot, run the command again to finish")
		}
		if err := b.planDrain(ctx, t); err != nil {
			return err
		}
		if n := len(b.cluster.Members); t.server != nil && n < defaultServers {
			b.cost("with %d server(s), the API is unavailable while %s reboots", n, t.label)
		}
		pending = append(pending, t.label)
	}
	if b.Interactive && !b.Yes && !b.DryRun {
		about(pending, b.outage, "these machines will be rebooted, one at a time: %s")
	} else if len(pending) > 0 {
		b.say("will reboot, one at a time: %s", strings.Join(pending, ", "))
	}
	return nil
}

// rank puts first what an interrupted run has begun, and a server whose reboot may be its repair. Workers
// then show a bad update before it reaches a server, and the leader hands over only once.
func (b *reboot) rank(t *rebootTarget) int {
	turn := cmp.Or(t.server, t.agent).turn(b.cluster)
	order := []bool{t.Done, t.rebooted(), turn == turnUnhealthy, !t.At.IsZero(), turn == turnAgent, turn == turnFollower, true}
	if t.isLocal && !t.Done && !t.rebooted() {
		return len(order)
	}
	return slices.Index(order, true)
}

// checkQuorum fails early if the first server among the targets cannot have its turn.
func (b *reboot) checkQuorum() error {
	for _, t := range b.targets {
		if t.server == nil || t.Done {
			continue
		}
		if t.rebooted() { // it may still be starting
			return nil
		}
		return t.server.mayRestart(b.cluster)
	}
	return nil
}
