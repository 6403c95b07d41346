// Package install checks, installs and joins the services that a cluster lacks.
package install

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/internal/setting"
	"github.com/shepherd-project/shepherd/cmd/internal/support"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/dialogue"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/objects"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/replicated"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/session"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/pending"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

// Installer checks, installs and joins the services that are missing.
type Installer struct {
	*session.Connection
	removals *session.Removals
	lock     *session.Lock

	tokens map[layout.Role]string
	// Rejoining are the services whose data or credentials the cluster no longer accepts.
	Rejoining []*machine.Service
	Interim   bool // a machine leaves afterwards, so the numbers of servers and nodes are not final
}

func New(removals *session.Removals, lock *session.Lock) *Installer {
	return &Installer{Connection: removals.Connection, removals: removals, lock: lock, tokens: map[layout.Role]string{}}
}

// CheckNew tries the servers' ports, uploads the programs, and lets each machine check the services that it is to get.
func (in *Installer) CheckNew(ctx context.Context, services []*machine.Service) error {
	if err := in.checkPorts(ctx, services); err != nil {
		return err
	}
	defer in.GatherNotes()()
	return machine.Each(machine.HostsOf(services), func(h *machine.Host) error {
		if err := h.Upload(ctx); err != nil {
			return err
		}
		for _, m := range in.Cluster.Members {
			if m.Healthy && m.Version != h.Version {
				return fmt.Errorf("%s would get %s, but server %s runs %s: run `sheepctl cluster upgrade` first, or give --from with the cluster's release",
					h.Label, h.Version, m.Name, cmp.Or(m.Version, support.Unnumbered))
			}
		}
		for _, s := range services {
			if s.Host != h {
				continue
			}
			if in.HasFile() {
				s.NewRecord = machine.RecordOf(in.Declared(s), s.Role)
			}
			if err := in.checkInstall(ctx, s); err != nil {
				return err
			}
		}
		return nil
	})
}

// checkInstall checks only the settings of a service whose predecessor still holds its ports and files.
func (in *Installer) checkInstall(ctx context.Context, s *machine.Service) error {
	if !s.Renewed {
		return in.install(ctx, s, "--dry-run")
	}
	file := s.Host.Stage + "/settings"
	if err := s.Host.Write(ctx, file, machine.Merged(s.Kept, s.Host.Wanted[s.Role]).YAML()); err != nil {
		return err
	}
	return CheckSettings(ctx, s, file)
}

// CheckSettings lets the uploaded release read a file. Its exit code 1 is about the machine, and not about the file.
func CheckSettings(ctx context.Context, s *machine.Service, file string) error {
	_, err := s.Host.Output(ctx, s.Host.Stage+"/shepherd", "check", "--mode", string(s.Role), "--config", file)
	if machine.ExitOf(err).Failure.Code == 1 {
		return nil
	}
	return err
}

// PlanMissing says what becomes of a new service.
func (in *Installer) PlanMissing(s *machine.Service) {
	if s != in.First() {
		s.Host.Say("will join as %s %s", s.Role, s.Name())
		return
	}
	p, guess := planNewCluster(s)
	in.Show(p)
	s.Kept = machine.Merged(s.Kept, guess)
	s.Guessed = guess != nil
}

// ReadCluster gets the members and the join tokens from the first server.
func (in *Installer) ReadCluster(ctx context.Context) error {
	first := in.First()
	in.lock.UpdateServers()
	return in.Await(ctx, in.Timeout, 1, func() (err error) {
		if in.Cluster, err = first.Status(ctx); err != nil {
			return err
		}
		for _, role := range layout.Roles {
			if in.tokens[role], err = first.Host.ReadExisting(ctx, first.Settings.DataDir()+"/token/"+string(role)); err != nil {
				return err
			}
		}
		return nil
	})
}

// passedOnBy returns the settings that a new service gets from this server. Its host-settings stay its own, unless
// the cluster was created with them.
func passedOnBy(s *machine.Service, to layout.Role) layout.Settings {
	inherited := setting.Inherited(s.Settings, to)
	for key := range s.Host.Own {
		if !setting.OfCluster(key) {
			delete(inherited, key)
		}
	}
	return inherited
}

// install sends the settings as a file and the token on standard input.
func (in *Installer) install(ctx context.Context, s *machine.Service, flag string) error {
	h, first := s.Host, in.First()
	settings := machine.Merged(s.Kept, h.Wanted[s.Role])
	switch advertise := machine.Merged(first.Kept, first.Host.Wanted[layout.Server])["advertise"]; {
	case s == first && flag == "--dry-run" && h.Services[layout.Agent].Member(): // a restore, which will give the machine its server
	case s == first:
		settings["bootstrap"] = []string{"true"}
	case first.Member():
		settings = machine.Merged(passedOnBy(first, s.Role), settings)
		for _, m := range in.Cluster.Members {
			settings["join"] = append(settings["join"], m.Address)
		}
	default: // only a check, for which the route to the first server matters
		settings["join"] = advertise
	}
	if err := h.Write(ctx, h.Stage+"/settings", settings.YAML()); err != nil {
		return err
	}
	args := []string{h.Stage + "/shepherd", "install", "--config", "settings", "--mode", string(s.Role), flag}
	err := machine.Do(ctx, h, remote.Run, remote.Program{Args: args, Dir: h.Stage, Input: []byte(in.tokens[s.Role])})
	if err != nil && s != first && in.missesServer(ctx, h) {
		advertised := dialogue.Collect(in.Cluster.Members, func(m wire.Member) (string, bool) { return m.Name + " at " + m.Address, true })
		return fmt.Errorf("%w\n%s must reach each server at its --advertise address: %s. Open that port in firewalls and security groups; "+
			"`shepherd check` on a server prints the command for its own. If an address is wrong, set advertise in %s on that server and restart %s",
			err, h.Label, dialogue.Some(advertised), layout.Server.Config(), layout.Server.Unit())
	}
	if err != nil || flag == "--dry-run" {
		return err
	}
	if err := forgetGuess(ctx, s); err != nil || s.NewRecord == "" {
		return err
	}
	return s.EditConfig(ctx, func(text string) string { return text + s.NewRecord })
}

// missesServer reports whether the machine cannot connect to a server that is healthy.
func (in *Installer) missesServer(ctx context.Context, h *machine.Host) bool {
	return slices.ContainsFunc(in.Cluster.Members, func(m wire.Member) bool {
		reached, err := h.Reaches(ctx, m.Address)
		return m.Healthy && err == nil && !reached
	})
}

var guessedLine = regexp.MustCompile(`(?m)^advertise: ".*\n?`)

// forgetGuess lets a server follow a new address of its machine. Until then it keeps the one that it has joined with.
func forgetGuess(ctx context.Context, s *machine.Service) error {
	if !s.Guessed {
		return nil
	}
	return s.EditConfig(ctx, func(text string) string { return guessedLine.ReplaceAllString(text, "") })
}

// AddServers adds them one at a time.
func (in *Installer) AddServers(ctx context.Context) error {
	for _, s := range in.Services(func(s *machine.Service) bool { return machine.Missing(s) && s.Role == layout.Server }) {
		if agent := s.Host.Services[layout.Agent]; machine.Missing(agent) && !agent.Existed() { // see keepRoles in package up
			if err := s.Host.Write(ctx, agent.Role.Config(), layout.Header); err != nil {
				return err
			}
		}
		if err := in.install(ctx, s, "--timeout="+in.Timeout.String()); err != nil {
			return err
		}
		if err := session.Steps(ctx, s.Host.Inspect, in.ReadCluster); err != nil {
			return err
		}
	}
	return nil
}

// Apply adds the servers, then the agents in parallel.
func (in *Installer) Apply(ctx context.Context) error {
	if err := session.Steps(ctx, in.prepareRejoins, in.AddServers); err != nil {
		return err
	}
	timeout := "--timeout=" + in.Timeout.String()
	if err := machine.Each(in.Services(machine.Missing), func(s *machine.Service) error { return in.install(ctx, s, timeout) }); err != nil {
		return err
	}
	EnsureRestic(ctx, in.Connection)
	replicated.EnsureDRBD(ctx, in.Connection)
	return in.Await(ctx, in.Timeout, 1, func() error { return in.Verify(ctx) })
}

func (in *Installer) Verify(ctx context.Context) error {
	status, err := in.First().Status(ctx)
	if err != nil {
		return err
	}
	var agents []*machine.Service
	for _, s := range in.Services(machine.Listed) {
		if s.Role == layout.Agent {
			agents = append(agents, s)
			continue
		}
		m, err := s.In(status)
		if err != nil {
			return cmp.Or(s.ReadRecord(ctx), err) // after a restore, a server takes a new ID by itself
		}
		if err := objects.HealthyVoters(m); err != nil {
			return err
		}
	}
	nodes, err := in.Nodes(ctx)
	if err != nil {
		return err
	}
	if err := in.CheckAgents(ctx, agents, nodes); err != nil || in.Interim {
		return err
	}
	in.Say("all listed machines are healthy; the cluster has %d server(s) and %d node(s), and its leader is %s", len(status.Members), len(nodes), status.Leader)
	if len(nodes) == 0 {
		in.Say("warning: no machine runs pods yet. Add --workers; a server may be listed there too")
	}
	if len(status.Members) == 1 && in.First().Host.AnyRole {
		in.Say("warning: the API stops if %s fails. With three machines, a cluster survives the loss of any one", in.First().Host.Label)
	}
	if n := len(status.Members); n%2 == 0 {
		in.Say("warning: %d servers survive no more failures than %d; use an odd number", n, n-1)
	}
	return nil
}

// EnsureRestic installs the distribution's restic on the listed machines. A cluster works without it,
// so a failure is only a note.
func EnsureRestic(ctx context.Context, r *session.Connection) {
	defer r.GatherNotes()()
	_ = machine.Each(machine.HostsOf(r.Services(machine.Listed)), func(h *machine.Host) error {
		switch note, err := machine.Query(ctx, h, remote.EnsureRestic, r.DryRun); {
		case ctx.Err() != nil:
		case err != nil:
			h.Note("note: volume backups need restic, and whether it is installed is unknown: " + err.Error())
		case note != "":
			h.Note("note: " + note)
		}
		return nil
	})
}

// FinishUp ends a `cluster up` or a restore whose machines are all healthy.
func (in *Installer) FinishUp(ctx context.Context) error {
	first := in.First()
	if err := machine.Do(ctx, first.Host, remote.Remove, first.DataDir()+"/"+machine.RestoreMarker); err != nil {
		return err
	}
	nodes, err := in.NodeList(ctx)
	if err != nil {
		return err
	}
	epoch, err := pending.Epoch(nodes)
	if err = errors.Join(err, in.removals.Read(ctx, first)); err != nil {
		return err
	}
	if pki.IsRehearsal(first.Joined.ClusterID) {
		epoch = 0 // nothing is to be confirmed
	}
	for _, task := range pending.Find(epoch, nodes.Items, in.removals.List) {
		in.Say("pending: %s. Next, %s", task.Message, task.Remedy)
	}
	return nil
}
