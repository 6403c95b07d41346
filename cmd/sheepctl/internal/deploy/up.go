package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/internal/setting"
)

// Up installs the services that are missing, gives the others the settings of the cluster file, and adds the cluster to a kubeconfig file.
func Up(ctx context.Context, o Options, kubeconfig string) error {
	kubeconfig, err := resolve(".", kubeconfig)
	if err := cmp.Or(err, checkKubeconfigs(kubeconfig)); err != nil {
		return err
	}
	u := newUp(o.begin())
	verify := func(ctx context.Context) error {
		u.adoptFile()
		unreachable := u.awaitVIP(ctx) // the kubeconfig is needed to find the cause
		return errors.Join(unreachable, u.saveKubeconfig(ctx, kubeconfig))
	}
	preview := func(ctx context.Context) error {
		if u.DryRun {
			u.ensureRestic(ctx)
			u.ensureDRBD(ctx)
			u.say("the kubeconfig would go to %s", kubeconfig)
		}
		return nil
	}
	return u.execute(ctx, command{everyMachine: len(o.Workers) == 0, installs: true,
		choose: []step{u.selectListed, u.keepRoles},
		resume: []step{u.endTrials},
		plan:   []step{u.prepare, preview},
		act:    []step{u.applyChanges, u.apply},
		verify: []step{verify, u.finishUp},
	})
}

type up struct {
	*run
	tokens  map[layout.Role]string
	changes []*change
	// rejoining are the services whose data or credentials the cluster no longer accepts.
	rejoining []*service
	interim   bool // a machine leaves afterwards, so the numbers of servers and nodes are not final
	// keepsSettings says that a machine has settings that the cluster file lacks.
	keepsSettings bool
}

func newUp(r *run) *up { return &up{run: r, tokens: map[layout.Role]string{}} }

func listed(s *service) bool  { return s.host.wanted[s.role] != nil }
func missing(s *service) bool { return listed(s) && !s.member() }

// prepare prints the plan, and checks every machine before any is installed.
func (u *up) prepare(ctx context.Context) error {
	for _, s := range u.services(func(s *service) bool { return listed(s) && s.member() }) {
		if err := u.planJoined(ctx, s); err != nil {
			return err
		}
	}
	if err := steps(ctx, u.startRestored, u.planRejoins); err != nil {
		return err
	}
	if err := u.planChanges(); err != nil {
		return err
	}
	// A change may be what repairs the cluster, and only new machines need it before that.
	if u.first().member() && (!u.DryRun || u.first().running != "") && (len(u.restarting()) == 0 || len(u.services(missing)) > 0) {
		if err := u.readCluster(ctx); err != nil {
			return err
		}
	}
	for _, h := range chooseServers(u.hosts, len(u.cluster.Members)) {
		h.say("gets no server: a list of machines gives a cluster one or three. For another number, use --servers")
	}
	u.warnOfPlacement()
	for _, s := range u.services(missing) {
		if err := u.inheritSection(ctx, s); err != nil {
			return err
		}
		u.planMissing(s)
	}
	if err := u.checkRevision(ctx); err != nil {
		return err
	}
	if err := u.checkNew(ctx, u.services(missing)); err != nil {
		return err
	}
	return steps(ctx, u.checkChanges, u.checkRevision, u.checkVIP, u.planRemovals) // checkChanges may be the first to find a leader
}

// inheritSection gives a machine that is added without a cluster file what that file would give it.
func (u *up) inheritSection(ctx context.Context, s *service) error {
	if u.hasFile() || u.described == nil || s.renewed {
		return nil
	}
	settings, declared := u.described.ForNew(s.role)
	if u.described.Sections == nil {
		about(declared.Keys(), u.outage, "%[2]s gets settings that may have been host-settings: %[1]s. If so, add it with -f", s.host.label)
	}
	err := u.inherit(ctx, s, "the other "+nounOf[s.role]+"s", settings, false)
	s.record = record(declared, s.role)
	return err
}

// checkNew uploads the programs, and lets each machine check the services that it is to get.
func (u *up) checkNew(ctx context.Context, services []*service) error {
	return each(hostsOf(services), func(h *host) error {
		if err := h.upload(ctx); err != nil {
			return err
		}
		for _, m := range u.cluster.Members {
			if m.Healthy && m.Version != h.version {
				return fmt.Errorf("%s would get %s, but server %s runs %s: run `sheepctl cluster upgrade` first, or give --from with the cluster's release",
					h.label, h.version, m.Name, orEarlier(m.Version))
			}
		}
		for _, s := range services {
			if s.host != h {
				continue
			}
			if u.hasFile() {
				s.record = record(s.declared(), s.role)
			}
			if err := u.checkInstall(ctx, s); err != nil {
				return err
			}
		}
		return nil
	})
}

// checkInstall checks only the settings of a service whose predecessor still holds its ports and files.
func (u *up) checkInstall(ctx context.Context, s *service) error {
	if !s.renewed {
		return u.install(ctx, s, "--dry-run")
	}
	return s.host.do(ctx, strings.NewReader(merged(s.kept, s.host.wanted[s.role]).YAML()),
		`cd "$1"; cat >settings; ./shepherd check --mode "$2" --config settings >/dev/null || [ $? = 1 ]`, s.host.stage, string(s.role))
}

// planJoined starts a service that has joined, if it is stopped.
func (u *up) planJoined(ctx context.Context, s *service) error {
	h := s.host
	h.say("%s %s has joined already", s.role, s.name())
	if s.settings.Get("bootstrap") == "true" {
		h.say("warning: remove bootstrap from %s: if the data directory is lost, it creates a second cluster", s.role.Config())
	}
	if u.leftBehind(s) { // planRejoins decides
		return nil
	}
	return u.start(ctx, s)
}

func (u *up) start(ctx context.Context, s *service) error {
	if s.running == "" && !u.DryRun {
		return s.host.do(ctx, nil, `if systemctl is-enabled --quiet "$1"; then echo "starting $1"; systemctl start "$1"
else echo "warning: $1 is stopped and disabled; to start it: systemctl enable --now $1"; fi`, s.role.Unit())
	}
	return nil
}

// planMissing says what becomes of a new service.
func (u *up) planMissing(s *service) {
	h := s.host
	if s != u.first() {
		h.say("will join as %s %s", s.role, s.name())
		return
	}
	guess := s.sshAdvertise()
	s.kept = merged(s.kept, guess)
	s.guessed = guess != nil
	wanted := merged(s.kept, h.wanted[s.role])
	h.say("will create a new cluster as server %s", strings.TrimSuffix(s.name()+" at "+wanted.Get("advertise"), " at "))
}

// sshAdvertise is the default address of a first server. On a machine with several networks, the
// user's choice for SSH is the best guess.
func (s *service) sshAdvertise() layout.Settings {
	wanted := merged(s.kept, s.host.wanted[s.role])
	listensOnAll := wanted.Get("addr") == "" || strings.HasPrefix(wanted.Get("addr"), ":")
	given := cmp.Or(wanted.Get("cluster-cidr"), wanted.Get("service-cidr"))
	primary, _, _ := strings.Cut(given, ",")
	ipv6 := strings.Contains(primary, ":") || given == "" && s.host.onlyIPv6
	ip, err := netip.ParseAddr(s.host.address)
	if err != nil || ip.Is6() != ipv6 || !ip.IsGlobalUnicast() || !listensOnAll || wanted.Get("advertise") != "" {
		return nil
	}
	chosen := layout.Settings{"advertise": {s.host.address}}
	if ipv6 && given == "" { // written down, so that other machines inherit them and a change is seen as one
		chosen["cluster-cidr"], chosen["service-cidr"] = []string{setting.DefaultCIDR("cluster-cidr", true)}, []string{setting.DefaultCIDR("service-cidr", true)}
	}
	return chosen
}

// readCluster gets the members and the join tokens from the first server.
func (u *up) readCluster(ctx context.Context) error {
	first := u.first()
	u.leases.use(u.runningServers())
	return u.await(ctx, u.Timeout, 1, func() (err error) {
		if u.cluster, err = first.status(ctx); err != nil {
			return err
		}
		for _, role := range layout.Roles {
			if u.tokens[role], err = first.host.output(ctx, `cat -- "$1/token/$2"`, first.settings.DataDir(), string(role)); err != nil {
				return err
			}
		}
		return nil
	})
}

// install sends the settings as a file and the token on standard input.
func (u *up) install(ctx context.Context, s *service, flag string) error {
	h, first := s.host, u.first()
	settings := merged(s.kept, h.wanted[s.role])
	switch advertise := merged(first.kept, first.host.wanted[layout.Server])["advertise"]; {
	case s == first && flag == "--dry-run" && h.services[layout.Agent].member(): // a restore, which will give the machine its server
	case s == first:
		settings["bootstrap"] = []string{"true"}
	case first.member():
		settings = merged(first.settings.Inherited(s.role), settings)
		for _, m := range u.cluster.Members {
			settings["join"] = append(settings["join"], m.Address)
		}
	default: // only a check, for which the route to the first server matters
		settings["join"] = advertise
	}
	if err := h.do(ctx, strings.NewReader(settings.YAML()), `cat >"$1/settings"`, h.stage); err != nil {
		return err
	}
	err := h.do(ctx, strings.NewReader(u.tokens[s.role]), `cd "$1"; ./shepherd install --config settings --mode "$2" "$3"`, h.stage, string(s.role), flag)
	if err != nil && s != first && u.missesServer(ctx, h) {
		advertised := collect(u.cluster.Members, func(m wire.Member) (string, bool) { return m.Name + " at " + m.Address, true })
		return fmt.Errorf("%w\n%s must reach each server at its --advertise address: %s. To change one, set advertise in %s on that server and restart %s",
			err, h.label, some(advertised), layout.Server.Config(), layout.Server.Unit())
	}
	if err != nil || flag == "--dry-run" {
		return err
	}
	if err := s.forgetGuess(ctx); err != nil || s.record == "" {
		return err
	}
	return h.do(ctx, strings.NewReader(s.record), `cat >>"$1"`, s.role.Config())
}

// missesServer reports whether the machine cannot connect to a server that is healthy.
func (u *up) missesServer(ctx context.Context, h *host) bool {
	return slices.ContainsFunc(u.cluster.Members, func(m wire.Member) bool {
		reached, err := h.reaches(ctx, m.Address)
		return m.Healthy && err == nil && !reached
	})
}

// followsAddress is the first release whose server stays in its network without advertise or join.
const followsAddress = "v0.6.0-0"

// forgetGuess lets a server follow a new address of its machine. Until then it keeps the one that it has joined with.
func (s *service) forgetGuess(ctx context.Context) error {
	if !s.guessed || older(s.host.version, followsAddress) {
		return nil
	}
	return s.host.do(ctx, nil, `sed -i --follow-symlinks '/^advertise: "/d' "$1"; sync "$1"`, s.role.Config())
}

// addServers adds them one at a time.
func (u *up) addServers(ctx context.Context) error {
	for _, s := range u.services(func(s *service) bool { return missing(s) && s.role == layout.Server }) {
		if agent := s.host.services[layout.Agent]; missing(agent) && !agent.existed() { // see keepRoles
			if err := s.host.do(ctx, strings.NewReader(layout.Header), `mkdir -p /etc/shepherd; cat >"$1"`, agent.role.Config()); err != nil {
				return err
			}
		}
		if err := u.install(ctx, s, "--timeout="+u.Timeout.String()); err != nil {
			return err
		}
		if err := steps(ctx, s.host.inspect, u.readCluster); err != nil {
			return err
		}
	}
	return nil
}

// apply adds the servers, then the agents in parallel.
func (u *up) apply(ctx context.Context) error {
	if err := steps(ctx, u.prepareRejoins, u.addServers); err != nil {
		return err
	}
	timeout := "--timeout=" + u.Timeout.String()
	if err := each(u.services(missing), func(s *service) error { return u.install(ctx, s, timeout) }); err != nil {
		return err
	}
	u.ensureRestic(ctx)
	u.ensureDRBD(ctx)
	return u.await(ctx, u.Timeout, 1, func() error { return u.verify(ctx) })
}

func (u *up) verify(ctx context.Context) error {
	status, err := u.first().status(ctx)
	if err != nil {
		return err
	}
	for _, s := range u.services(listed) {
		m, err := s.in(status)
		switch {
		case s.role == layout.Agent:
			err = u.checkService(ctx, s)
		case err != nil:
			err = cmp.Or(s.readRecord(ctx), err) // after a restore, a server takes a new ID by itself
		default:
			err = healthyVoters(m)
		}
		if err != nil {
			return err
		}
	}
	nodes, err := u.nodes(ctx)
	if err != nil || u.interim {
		return err
	}
	u.say("all listed machines are healthy; the cluster has %d server(s) and %d node(s), and its leader is %s", len(status.Members), len(nodes), status.Leader)
	if len(nodes) == 0 {
		u.say("warning: no machine runs pods yet. Add --workers; a server may be listed there too")
	}
	if len(status.Members) == 1 && u.first().host.anyRole {
		u.say("warning: the API stops if %s fails. With three machines, a cluster survives the loss of any one", u.first().host.label)
	}
	if n := len(status.Members); n%2 == 0 {
		u.say("warning: %d servers survive no more failures than %d; use an odd number", n, n-1)
	}
	return nil
}
