package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/internal/setting"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/pending"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

// installer checks, installs and joins the services that are missing, for Up, Replace and Restore.
type installer struct {
	*run
	tokens map[layout.Role]string
	// rejoining are the services whose data or credentials the cluster no longer accepts.
	rejoining []*service
	interim   bool // a machine leaves afterwards, so the numbers of servers and nodes are not final
}

func newInstaller(r *run) *installer { return &installer{run: r, tokens: map[layout.Role]string{}} }

// checkNew tries the servers' ports, uploads the programs, and lets each machine check the services that it is to get.
func (in *installer) checkNew(ctx context.Context, services []*service) error {
	if err := in.checkPorts(ctx, services); err != nil {
		return err
	}
	defer in.gatherNotes()()
	return each(hostsOf(services), func(h *host) error {
		if err := h.upload(ctx); err != nil {
			return err
		}
		for _, m := range in.cluster.Members {
			if m.Healthy && m.Version != h.version {
				return fmt.Errorf("%s would get %s, but server %s runs %s: run `sheepctl cluster upgrade` first, or give --from with the cluster's release",
					h.label, h.version, m.Name, orEarlier(m.Version))
			}
		}
		for _, s := range services {
			if s.host != h {
				continue
			}
			if in.hasFile() {
				s.record = record(in.declared(s), s.role)
			}
			if err := in.checkInstall(ctx, s); err != nil {
				return err
			}
		}
		return nil
	})
}

// checkInstall checks only the settings of a service whose predecessor still holds its ports and files.
func (in *installer) checkInstall(ctx context.Context, s *service) error {
	if !s.renewed {
		return in.install(ctx, s, "--dry-run")
	}
	file := s.host.stage + "/settings"
	if err := s.host.write(ctx, file, merged(s.kept, s.host.wanted[s.role]).YAML()); err != nil {
		return err
	}
	return checkSettings(ctx, s, file)
}

// checkSettings lets the uploaded release read a file. Its exit code 1 is about the machine, and not about the file.
func checkSettings(ctx context.Context, s *service, file string) error {
	_, err := s.host.output(ctx, s.host.stage+"/shepherd", "check", "--mode", string(s.role), "--config", file)
	if exitOf(err).failure.Code == 1 {
		return nil
	}
	return err
}

// planMissing says what becomes of a new service.
func (in *installer) planMissing(s *service) {
	if s != in.first() {
		s.host.say("will join as %s %s", s.role, s.name())
		return
	}
	p, guess := planNewCluster(s)
	in.show(p)
	s.kept = merged(s.kept, guess)
	s.guessed = guess != nil
}

// readCluster gets the members and the join tokens from the first server.
func (in *installer) readCluster(ctx context.Context) error {
	first := in.first()
	in.updateLeaseServers()
	return in.await(ctx, in.Timeout, 1, func() (err error) {
		if in.cluster, err = first.status(ctx); err != nil {
			return err
		}
		for _, role := range layout.Roles {
			if in.tokens[role], err = first.host.readExisting(ctx, first.settings.DataDir()+"/token/"+string(role)); err != nil {
				return err
			}
		}
		return nil
	})
}

// passedOnBy returns the settings that a new service gets from this server. Its host-settings stay its own, unless
// the cluster was created with them.
func passedOnBy(s *service, to layout.Role) layout.Settings {
	inherited := setting.Inherited(s.settings, to)
	for key := range s.host.own {
		if !setting.OfCluster(key) {
			delete(inherited, key)
		}
	}
	return inherited
}

// install sends the settings as a file and the token on standard input.
func (in *installer) install(ctx context.Context, s *service, flag string) error {
	h, first := s.host, in.first()
	settings := merged(s.kept, h.wanted[s.role])
	switch advertise := merged(first.kept, first.host.wanted[layout.Server])["advertise"]; {
	case s == first && flag == "--dry-run" && h.services[layout.Agent].member(): // a restore, which will give the machine its server
	case s == first:
		settings["bootstrap"] = []string{"true"}
	case first.member():
		settings = merged(passedOnBy(first, s.role), settings)
		for _, m := range in.cluster.Members {
			settings["join"] = append(settings["join"], m.Address)
		}
	default: // only a check, for which the route to the first server matters
		settings["join"] = advertise
	}
	if err := h.write(ctx, h.stage+"/settings", settings.YAML()); err != nil {
		return err
	}
	args := []string{h.stage + "/shepherd", "install", "--config", "settings", "--mode", string(s.role), flag}
	err := do(ctx, h, remote.Run, remote.Program{Args: args, Dir: h.stage, Input: []byte(in.tokens[s.role])})
	if err != nil && s != first && in.missesServer(ctx, h) {
		advertised := collect(in.cluster.Members, func(m wire.Member) (string, bool) { return m.Name + " at " + m.Address, true })
		return fmt.Errorf("%w\n%s must reach each server at its --advertise address: %s. Open that port in firewalls and security groups; "+
			"`shepherd check` on a server prints the command for its own. If an address is wrong, set advertise in %s on that server and restart %s",
			err, h.label, some(advertised), layout.Server.Config(), layout.Server.Unit())
	}
	if err != nil || flag == "--dry-run" {
		return err
	}
	if err := forgetGuess(ctx, s); err != nil || s.record == "" {
		return err
	}
	return s.editConfig(ctx, func(text string) string { return text + s.record })
}

// missesServer reports whether the machine cannot connect to a server that is healthy.
func (in *installer) missesServer(ctx context.Context, h *host) bool {
	return slices.ContainsFunc(in.cluster.Members, func(m wire.Member) bool {
		reached, err := h.reaches(ctx, m.Address)
		return m.Healthy && err == nil && !reached
	})
}

// followsAddress is the first release whose server stays in its network without advertise or join.
const followsAddress = "v0.6.0-0"

var guessedLine = regexp.MustCompile(`(?m)^advertise: ".*\n?`)

// forgetGuess lets a server follow a new address of its machine. Until then it keeps the one that it has joined with.
func forgetGuess(ctx context.Context, s *service) error {
	if !s.guessed || older(s.host.version, followsAddress) {
		return nil
	}
	return s.editConfig(ctx, func(text string) string { return guessedLine.ReplaceAllString(text, "") })
}

// addServers adds them one at a time.
func (in *installer) addServers(ctx context.Context) error {
	for _, s := range in.services(func(s *service) bool { return missing(s) && s.role == layout.Server }) {
		if agent := s.host.services[layout.Agent]; missing(agent) && !agent.existed() { // see keepRoles
			if err := s.host.write(ctx, agent.role.Config(), layout.Header); err != nil {
				return err
			}
		}
		if err := in.install(ctx, s, "--timeout="+in.Timeout.String()); err != nil {
			return err
		}
		if err := steps(ctx, s.host.inspect, in.readCluster); err != nil {
			return err
		}
	}
	return nil
}

// apply adds the servers, then the agents in parallel.
func (in *installer) apply(ctx context.Context) error {
	if err := steps(ctx, in.prepareRejoins, in.addServers); err != nil {
		return err
	}
	timeout := "--timeout=" + in.Timeout.String()
	if err := each(in.services(missing), func(s *service) error { return in.install(ctx, s, timeout) }); err != nil {
		return err
	}
	ensureRestic(ctx, in.run)
	ensureDRBD(ctx, in.run)
	return in.await(ctx, in.Timeout, 1, func() error { return in.verify(ctx) })
}

func (in *installer) verify(ctx context.Context) error {
	status, err := in.first().status(ctx)
	if err != nil {
		return err
	}
	for _, s := range in.services(listed) {
		m, err := s.in(status)
		switch {
		case s.role == layout.Agent:
			err = in.checkService(ctx, s)
		case err != nil:
			err = cmp.Or(s.readRecord(ctx), err) // after a restore, a server takes a new ID by itself
		default:
			err = healthyVoters(m)
		}
		if err != nil {
			return err
		}
	}
	nodes, err := in.nodes(ctx)
	if err != nil || in.interim {
		return err
	}
	in.say("all listed machines are healthy; the cluster has %d server(s) and %d node(s), and its leader is %s", len(status.Members), len(nodes), status.Leader)
	if len(nodes) == 0 {
		in.say("warning: no machine runs pods yet. Add --workers; a server may be listed there too")
	}
	if len(status.Members) == 1 && in.first().host.anyRole {
		in.say("warning: the API stops if %s fails. With three machines, a cluster survives the loss of any one", in.first().host.label)
	}
	if n := len(status.Members); n%2 == 0 {
		in.say("warning: %d servers survive no more failures than %d; use an odd number", n, n-1)
	}
	return nil
}

// ensureRestic installs the distribution's restic on the listed machines. A cluster works without it,
// so a failure is only a note.
func ensureRestic(ctx context.Context, r *run) {
	defer r.gatherNotes()()
	_ = each(hostsOf(r.services(listed)), func(h *host) error {
		switch note, err := query(ctx, h, remote.EnsureRestic, r.DryRun); {
		case ctx.Err() != nil:
		case err != nil:
			h.note("note: volume backups need restic, and whether it is installed is unknown: " + err.Error())
		case note != "":
			h.note("note: " + note)
		}
		return nil
	})
}

// finishUp ends an Up or a Restore whose machines are all healthy.
func (in *installer) finishUp(ctx context.Context) error {
	first := in.first()
	if err := do(ctx, first.host, remote.Remove, first.dataDir()+"/"+restoreMarker); err != nil {
		return err
	}
	nodes, err := in.nodeList(ctx)
	if err != nil {
		return err
	}
	epoch, err := pending.Epoch(nodes)
	if err = errors.Join(err, in.readRemovals(ctx, first)); err != nil {
		return err
	}
	for _, task := range pending.Find(epoch, nodes.Items, in.removals) {
		in.say("pending: %s. Next, %s", task.Message, task.Remedy)
	}
	return nil
}
