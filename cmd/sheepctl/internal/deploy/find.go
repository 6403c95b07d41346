package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/description"
)

// Known is what the kubeconfig and its API tell of a cluster. It only has to lead to the servers.
type Known struct {
	// Members are those of the kubeconfig's entries if the API does not respond, and then have no IDs.
	Members   []wire.Member
	ClusterID string                   // only in that case
	Described *description.Description // or only the kubeconfig's SSH addresses; it may be nil
}

// findMachines connects to the machines of a command, and changes nothing. It can be repeated.
func (r *run) findMachines(ctx context.Context, c command) (err error) {
	for _, h := range r.hosts {
		h.closeIdleConnections()
	}
	spec := r.Spec
	var known Known
	r.discovered = len(r.Servers)+len(r.Machines) == 0 && (len(r.Workers) == 0 || !c.everyMachine)
	if r.discovered {
		if known, err = r.Ask(ctx); err != nil {
			return fmt.Errorf("no servers are listed, and the kubeconfig leads to none: %w\n"+
				"List the machines with --servers and --workers, or give --file cluster.yaml", err)
		}
		r.described = known.Described
		spec.SSHUser = r.sshUser()
	}
	for _, m := range known.Members {
		spec.Servers = append(spec.Servers, r.sshAddress(ctx, m.Name, hostOf(m.Address)))
	}
	if r.hosts, err = spec.hosts(); err != nil {
		return errors.Join(r.doubt, err)
	}
	r.set = spec.set
	r.described = nil // from here on, only the servers tell it
	for i, h := range r.hosts {
		r.link.adopt(h)
		if i < len(known.Members) {
			h.fallback = target{user: r.SSHUser, host: hostOf(known.Members[i].Address)}
		}
	}
	r.warnOfPlacement()
	if err := cmp.Or(r.connect(ctx, r.hosts...), r.checkKnown(known)); err != nil {
		return err
	}
	if c.needsLeader || r.discovered {
		switch err := r.chooseFirst(ctx, nil); {
		case err != nil && c.needsLeader:
			return err
		case err != nil: // the command may be the repair
			r.say("warning: the cluster has no leader that could name its workers, so only the servers' machines are used")
		case r.discovered && c.everyMachine:
			c.choose = slices.Insert(c.choose, 0, r.addWorkers)
		}
	}
	return steps(ctx, c.choose...)
}

// checkKnown is needed because, from here, an alias or a private address may lead to another cluster.
func (r *run) checkKnown(known Known) error {
	ours := r.services(func(s *service) bool {
		isMember := slices.ContainsFunc(known.Members, func(m wire.Member) bool { return m.ID == s.joined.ID })
		return s.joined.ID != "" && (isMember || s.joined.ClusterID == known.ClusterID)
	})
	if !r.discovered || len(ours) > 0 {
		return nil
	}
	return errors.Join(r.failedLogins(), errors.New("ssh leads to no server of the kubeconfig's cluster: give --servers or --file"))
}

func (r *run) sshUser() string {
	return cmp.Or(r.SSHUser, cmp.Or(r.described, &description.Description{}).SSHUser)
}

// sshAddress is that of the description. For a machine that has joined by other means, it is the name if ssh
// knows that, because the user's SSH configuration and known hosts go by names.
func (r *run) sshAddress(ctx context.Context, name, address string) string {
	for _, role := range layout.Roles {
		if m := r.described.Find(role, name); m != nil && !m.Services[role].Unread {
			return m.SSH
		}
	}
	t, err := parseTarget(name, "")
	h := &host{target: t, link: r.link}
	if err == nil && (address == "" || h.sshHostname(ctx) != t.host || h.isAt(ctx, address)) {
		return name
	}
	return address
}

// addWorkers lists the machine of each node.
func (r *run) addWorkers(ctx context.Context) error {
	nodes, err := r.nodes(ctx)
	if err != nil {
		return err
	}
	servers := len(r.hosts)
	for _, node := range nodes {
		var h *host
		if i := slices.IndexFunc(r.hosts, func(h *host) bool { return h.services[layout.Agent].joined.Node == node.Name }); i >= 0 {
			h = r.hosts[i]
		} else if h, err = r.hostAt(r.sshAddress(ctx, node.Name, internalIP(node)), internalIP(node)); err != nil {
			return err
		}
		h.wanted[layout.Agent] = r.settingsFor(h.target, layout.Agent)
	}
	return r.connect(ctx, r.hosts[servers:]...)
}

// hostAt returns the machine with an SSH address, and adds it if it is not listed. address may be empty.
func (r *run) hostAt(label, address string) (*host, error) {
	t, err := parseTarget(label, r.sshUser())
	if err != nil {
		return nil, fmt.Errorf("%q: %w", label, err)
	}
	if i := slices.IndexFunc(r.hosts, func(h *host) bool { return h.same(t) }); i >= 0 {
		return r.hosts[i], nil
	}
	h := &host{target: t, label: label, wanted: map[layout.Role]layout.Settings{}}
	h.fallback, _ = parseTarget(cmp.Or(address, label), r.SSHUser) // a bad address gives none
	r.link.adopt(h)
	r.hosts = append(r.hosts, h)
	return h, nil
}

// connect inspects the machines that have not been tried. One that fails has the reason in err.
func (r *run) connect(ctx context.Context, hosts ...*host) error {
	hosts = slices.DeleteFunc(slices.Clone(hosts), func(h *host) bool { return h.err != nil || h.hostname != "" })
	about(labels(hosts), r.sayOnce, "connecting to %s")
	var terminal sync.Mutex
	return each(hosts, func(h *host) error {
		reach := func() error {
			// While ssh may ask, nothing else can be printed. A jump host's ssh cannot be kept from asking.
			if !r.Interactive || r.Simulation != nil || !h.ssh().UsesProxy(ctx) {
				err := h.inspect(ctx)
				if exit := exitOf(err); !r.Interactive || exit.code != 255 || exit.away {
					return err
				}
			}
			terminal.Lock()
			defer terminal.Unlock()
			defer r.enter(r.enter(""))
			h.prompts = true
			return h.inspect(ctx)
		}
		h.err = reach()
		described, exit := h.target, exitOf(h.err)
		if exit.code == 0 || h.fallback.host == "" || h.fallback == described || (exit.away && h.isAt(ctx, h.fallback.host)) {
			return ctx.Err()
		}
		h.target, h.prompts = h.fallback, false
		if reach() == nil {
			h.err = nil
		} else {
			h.target = described
		}
		return ctx.Err()
	})
}

// chooseFirst lets a member with a leader speak for the cluster, if possible one on another machine than avoided.
// It reads the status and the description.
func (r *run) chooseFirst(ctx context.Context, avoided *host) error {
	servers := slices.Concat(
		r.services(func(s *service) bool { return serves(s) && s.host != avoided }),
		r.services(func(s *service) bool { return serves(s) && s.host == avoided }))
	if len(servers) == 0 {
		return errors.Join(r.failedLogins(), errors.New("ssh leads to no running server: name one with --servers or --file"))
	}
	for _, s := range servers {
		if s.joined.ClusterID != servers[0].joined.ClusterID {
			return fmt.Errorf("%s and %s are servers of different clusters: list the machines of one",
				servers[0].host.label, s.host.label)
		}
	}
	err := r.await(ctx, min(r.Timeout, 15*time.Second), 1, func() (err error) {
		for _, s := range servers {
			if r.cluster, err = s.status(ctx); err != nil {
				continue
			}
			if _, err = s.in(r.cluster); err == nil {
				r.putFirst(s.host)
				return nil
			}
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("this command works only while the cluster has a leader: %w\n"+
			"Run `sheepctl cluster status` for advice, or use `sheepctl cluster restore`", err)
	}
	if !r.describedRead {
		r.described, _ = r.storedDescription(ctx) // exclusively reads it again, and reports a failure
	}
	return nil
}

func (r *run) failedLogins() (err error) {
	for _, h := range r.hosts {
		err = errors.Join(err, h.err)
	}
	return err
}

// warnOfPlacement can be repeated once the roles of machines are known. It says nothing twice.
func (r *run) warnOfPlacement() {
	for _, warning := range r.misplaced(r.hosts) {
		r.sayOnce("warning: %s", warning)
	}
}

// listedAs finds the listed machine that has the SSH address, or a service of that name.
func (r *run) listedAs(name string) *host {
	named, _ := parseTarget(name, "") // no machine has a bad address
	for _, h := range r.hosts {
		if h.same(named) || h.label == name {
			return h
		}
	}
	if found := r.services(func(s *service) bool { return s.member() && s.name() == named.key() }); len(found) > 0 {
		return found[0].host
	}
	return nil
}
