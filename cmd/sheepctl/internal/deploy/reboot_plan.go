package deploy

import (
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
	if len(b.Names) == 0 {
		if err := b.selectListed(ctx); err != nil {
			return fmt.Errorf("%w\nTo reboot only some machines, name them", err)
		}
	}
	hosts := slices.Clone(b.hosts)
	if len(b.Names) > 0 {
		hosts = nil
	}
	for _, name := range b.Names {
		h, err := b.named(name)
		if err != nil {
			return err
		}
		if !slices.Contains(hosts, h) {
			hosts = append(hosts, h)
		}
	}
	if err := b.selectReachable(b.ServerIDs); err != nil {
		return err
	}
	for _, h := range hosts {
		b.targets = append(b.targets, &rebootTarget{host: h})
	}
	return each(b.targets, func(t *rebootTarget) error { return t.examine(ctx) })
}

// named finds a listed machine by its SSH address, or by the name of its server or node.
func (b *reboot) named(name string) (*host, error) {
	t, err := parseTarget(name, "")
	if err != nil {
		return nil, fmt.Errorf("%q: %w", name, err)
	}
	if h := b.listedAs(t); h != nil {
		return h, h.err
	}
	var labels []string
	var errs []error
	for _, h := range b.hosts {
		labels, errs = append(labels, h.label), append(errs, h.err)
	}
	return nil, errors.Join(fmt.Errorf("%s is none of the machines %s", name, some(labels)), errors.Join(errs...))
}

// examine refuses a machine whose services would not come back as they are.
func (t *rebootTarget) examine(ctx context.Context) (err error) {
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
		return fmt.Errorf("machines are rebooted only while the cluster has a leader: %w", err)
	}
	err := b.await(ctx, min(b.Timeout, 30*time.Second), 1, func() error {
		if err := b.checkTurn(ctx, &rebootTarget{}); err != nil {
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
	if len(pending) > 0 && b.Interactive && !b.Yes {
		b.cost("these machines will be rebooted, one at a time: %s", strings.Join(pending, ", "))
	} else if len(pending) > 0 {
		b.say("will reboot, one at a time: %s", strings.Join(pending, ", "))
	}
	return nil
}

// rank puts first what an interrupted run has begun, and a server whose reboot may be its repair. Workers
// then show a bad update before it reaches a server, and the leader hands over only once.
func (b *reboot) rank(t *rebootTarget) int {
	healthy, leads := true, false
	if t.server != nil {
		m, _ := t.server.in(b.cluster) // checkQuorum refuses one that is no member
		healthy, leads = m.Healthy, m.Name == b.cluster.Leader
	}
	order := []bool{t.Done, t.rebooted(), !healthy, !t.At.IsZero(), t.server == nil, !leads, true}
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
