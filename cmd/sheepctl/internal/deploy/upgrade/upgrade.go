// Package upgrade is `sheepctl cluster upgrade`. upgrade.go checks and uploads, and apply.go restarts.
package upgrade

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/internal/support"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/dialogue"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/install"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/objects"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/restart"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/session"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/description"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

// Options add to those of the session.
type Options struct {
	Backup         string // the file to save on this machine
	Passphrase     []byte // nil: no encryption
	AllowDowngrade bool
}

// Run saves a backup, then restarts followers, leader and agents with the new programs, one
// at a time. It skips services that run them already.
func Run(ctx context.Context, o session.Options, options Options) error {
	run := o.Begin()
	u := &upgrade{Connection: run.Connection, finder: run.Finder, described: run.Description, removals: run.Removals, lock: run.Lock,
		Options: options, replaced: map[*machine.Host]bool{}}
	u.Link.Checksums = true
	u.Yes = true // it has no such flag, and loses nothing
	return run.Execute(ctx, session.Command{EveryMachine: true, ReplacesPrograms: true, StoppedAt: u.stoppedAt,
		Choose: []session.Step{u.finder.SelectListed},
		Plan:   []session.Step{u.findPending, u.plan},
		Act:    []session.Step{u.apply},
	})
}

type upgrade struct {
	*session.Connection
	finder    *session.Finder
	described *session.Description
	removals  *session.Removals
	lock      *session.Lock

	Options
	pending   []*machine.Service
	done      int
	saved     bool     // the backup
	installed []string // the versions on the servers' machines
	replaced  map[*machine.Host]bool
	// tooOld are the pending agents of a release that is not supported. They need not be healthy before their upgrade.
	tooOld []*machine.Service
	// leaderless says that stopped servers must get the new programs before the cluster can be asked anything.
	leaderless bool
}

// plan checks every machine before any is changed.
func (u *upgrade) plan(ctx context.Context) error {
	err := u.Await(ctx, min(u.Timeout, 30*time.Second), 1, func() error {
		err := u.checkHealth(ctx)
		if old := support.CheckMembers(u.Cluster.Members); old != nil { // it is not listed
			return dialogue.Permanent(old)
		}
		if err == nil {
			return u.checkUnlisted(ctx)
		}
		for _, s := range u.pending { // one that systemd starts again and again may have seemed to run
			if pid, err := s.MainPID(ctx); err == nil && pid == "0" {
				s.Running = ""
			}
		}
		stopped := len(u.Services(u.isStoppedServer))
		u.leaderless = u.Cluster.Leader == "" && 2*stopped >= len(u.Hosts.Members(layout.Server))
		if u.leaderless {
			u.Say("warning: too many servers are stopped, so the command level is not checked, and the backup follows their start")
			return nil
		}
		return fmt.Errorf("the cluster must be healthy before an upgrade: %w", err)
	})
	if err != nil {
		return err
	}
	if len(u.pending) == 0 {
		u.Say("nothing to upgrade: all listed machines run these programs and are healthy")
		return nil
	}
	if err := u.upload(ctx); err != nil {
		return err
	}
	if err := machine.Each(machine.HostsOf(u.pending), func(h *machine.Host) error { return u.stage(ctx, h) }); err != nil {
		return err
	}
	u.Show(planUpgrade(u.pending, u.Cluster, len(u.Hosts.Members(layout.Server)), u.Backup))
	return nil
}

func (u *upgrade) isStoppedServer(s *machine.Service) bool {
	return s.Role == layout.Server && s.Running == "" && slices.Contains(u.pending, s)
}

func (u *upgrade) findPending(ctx context.Context) error {
	u.Link.Checksums = false
	session.KeepJoinedRoles(u.Hosts)
	var candidates []*candidate
	for _, s := range u.Services(func(s *machine.Service) bool { return machine.Listed(s) || s.Member() }) {
		if s.Member() && s.Running == "" && !machine.Listed(s) { // a role that it had earlier
			s.Host.Services[s.Role] = &machine.Service{Host: s.Host, Role: s.Role}
			continue
		}
		if err := checkUpgradable(s, install.LeftBehind(u.removals, s)); err != nil {
			return err
		}
		dir, err := u.Link.Source.Programs(s.Host.Arch)
		if err != nil {
			return fmt.Errorf("%s: %w", s.Host.Label, err)
		}
		sum, err := u.Link.Source.Sum(filepath.Join(dir, "shepherd"))
		if err != nil {
			return err
		}
		candidates = append(candidates, &candidate{Service: s, wantedSum: sum})
	}
	if err := readVersions(ctx, candidates); err != nil {
		return err
	}
	for _, c := range candidates {
		if c.isOutdated() {
			u.pending = append(u.pending, c.Service)
		}
		if c.Role == layout.Server {
			u.installed = append(u.installed, c.version)
		} else if c.isOutdated() && !wire.Supported(c.version) {
			u.tooOld = append(u.tooOld, c.Service)
		}
		u.Show(planKeptSettings(c.Service))
	}
	return nil
}

// candidate is a service that may need the new programs.
type candidate struct {
	*machine.Service
	wantedSum string // of the new shepherd
	// version is that of a server's installed program, or of an outdated agent's process.
	version string
}

func (c *candidate) isOutdated() bool { return c.Running != c.wantedSum }

// readVersions asks the machines in parallel. It only reads, so two services may share a machine.
func readVersions(ctx context.Context, candidates []*candidate) error {
	return machine.Each(candidates, func(c *candidate) (err error) {
		h := c.Host
		if c.Role == layout.Agent {
			if c.isOutdated() {
				c.version, err = c.Version(ctx)
			}
			return err
		}
		if c.version, err = h.Installed(ctx); err != nil || c.Running != "" {
			return err
		}
		installed, err := machine.Query(ctx, h, remote.Sum, h.Bin+"/shepherd")
		if err != nil || installed != c.wantedSum { // a damaged program is replaced
			return nil
		}
		return fmt.Errorf("%s: %s has these programs already, but is not running: start it; see `journalctl -u %[2]s` there",
			h.Label, c.Role.Unit())
	})
}

// checkUnlisted compares the cluster with the listed machines.
func (u *upgrade) checkUnlisted(ctx context.Context) error {
	if err := checkServersListed(u.Hosts, u.Cluster.Members); err != nil {
		return dialogue.Permanent(err)
	}
	nodes, err := u.Nodes(ctx)
	u.Show(planNodeUpgrades(u.Hosts, nodes))
	return err
}

// checkHealth excuses the stopped services that are still to be replaced. It also sorts the pending ones,
// because leadership can move at any time.
func (u *upgrade) checkHealth(ctx context.Context) (err error) {
	if u.Cluster, err = u.First().Status(ctx); err != nil {
		return err
	}
	slices.SortStableFunc(u.pending, func(a, b *machine.Service) int { return restart.TurnOf(a, u.Cluster) - restart.TurnOf(b, u.Cluster) })
	for _, s := range u.Hosts.Members(layout.Server) {
		m, gone := s.In(u.Cluster)
		if gone != nil || !u.isStoppedServer(s) {
			err = errors.Join(err, cmp.Or(gone, objects.HealthyVoters(m)))
		}
	}
	return errors.Join(err, u.checkAgents(ctx))
}

// checkAgents precedes each restart, so it reads all Nodes with one request.
func (u *upgrade) checkAgents(ctx context.Context) error {
	agents := slices.DeleteFunc(u.Hosts.Members(layout.Agent), func(s *machine.Service) bool {
		return s.Running == "" || (slices.Contains(u.pending, s) && slices.Contains(u.tooOld, s))
	})
	nodes, err := u.Nodes(ctx)
	if err != nil {
		return err
	}
	for _, node := range nodes {
		s := u.Hosts.AgentOf(node.Name)
		isUpgraded := slices.Contains(agents, s) && u.replaced[s.Host] && !slices.Contains(u.pending, s)
		if !isUpgraded || u.Simulation != nil { // a simulated agent reports no version
			continue
		}
		if runs := node.Status.NodeInfo.ContainerRuntimeVersion; runs != "shepherd://"+strings.TrimPrefix(s.Host.Version, "v") {
			return fmt.Errorf("node %s still reports %s", node.Name, runs)
		}
	}
	return u.CheckAgents(ctx, agents, nodes)
}

// checkDowngrade lets the release itself say whether it can read the cluster's state.
func (u *upgrade) checkDowngrade(ctx context.Context) error {
	s, h := u.pending[0], u.pending[0].Host
	newer := slices.IndexFunc(u.installed, func(version string) bool { return machine.Older(h.Version, version) })
	if mayBeOlder := newer >= 0 || u.AllowDowngrade; mayBeOlder && s.Role == layout.Server && !u.leaderless {
		save := remote.Program{Args: s.Sheepctl("get", "--raw", backup.Path), Stdout: h.Stage + "/backup"}
		if err := machine.Do(ctx, h, remote.Run, save); err != nil {
			return err
		}
		if err := h.ReadBackup(ctx, nil); errors.Is(err, machine.ErrTooOld) {
			return fmt.Errorf("%s does not support the cluster's command level %d, so its servers would not start.\n"+
				"To go back, restore the backup from before the upgrade, which loses all later changes: %s",
				h.Version, u.Cluster.Level, u.wayBack(h.Version))
		} else if err != nil {
			return err
		}
	}
	if newer >= 0 && !u.AllowDowngrade {
		return fmt.Errorf("%s is older than the servers' %s: check --from, or give --allow-downgrade", h.Version, u.installed[newer])
	}
	return nil
}

// wayBack is the command that restores the last state of a release.
func (u *upgrade) wayBack(version string) string {
	saved := u.described.Stored.BackupOf(version)
	servers, workers := machine.Labels(machine.HostsOf(u.Hosts.Members(layout.Server))), machine.Labels(machine.HostsOf(u.Hosts.Members(layout.Agent)))
	return fmt.Sprintf("`%s`. %s has saved that file", remote.Quote("sheepctl", "cluster", "restore", saved.Path, "--from", u.From,
		"--servers", strings.Join(servers, ","), "--workers", strings.Join(workers, ",")), input.Printable(saved.By))
}

// upload sends the programs to the machines in parallel. The first machine also judges the release. If it fails, no
// further upload begins, and only its error is reported, because the others would repeat it.
func (u *upgrade) upload(ctx context.Context) error {
	first := u.pending[0].Host
	var refusal atomic.Pointer[error]
	err := machine.Each(machine.HostsOf(u.pending), func(h *machine.Host) error {
		switch {
		case h == first:
			if err := session.Steps(ctx, h.Upload, u.checkDowngrade); err != nil {
				refusal.Store(&err)
			}
		case refusal.Load() == nil:
			return h.Upload(ctx)
		}
		return nil
	})
	if refused := refusal.Load(); refused != nil {
		return *refused
	}
	return err
}

// stage adds the package to the uploaded release, and lets the release check the machine's configuration files.
func (u *upgrade) stage(ctx context.Context, h *machine.Host) error {
	if h.Packager != "" {
		file, err := u.Link.Source.File(h.Arch, h.Packager)
		if err != nil {
			return fmt.Errorf("%s was installed from a package, so --from needs the release's %s beside its archive: %w", h.Label, h.Packager, err)
		}
		if err := h.Send(ctx, file, "shepherd."+h.Packager, 0o600); err != nil {
			return err
		}
	}
	return machine.Do(ctx, h, remote.Run, remote.Program{Args: []string{h.Stage + "/shepherd", "install", "--dry-run"}})
}

func (u *upgrade) saveBackup(ctx context.Context) error {
	u.Say("saving a backup")
	first := u.First()
	b, err := backup.Save(u.Backup, u.Passphrase, func(w io.Writer) error {
		get := remote.Program{Args: first.Sheepctl("get", "--raw", backup.Path)}
		_, err := machine.Stream(ctx, first.Host, remote.Run, get, nil, func(r io.Reader) error { return backup.Copy(w, r, u.Passphrase) })
		return err
	})
	if err != nil {
		return fmt.Errorf("no backup was saved: %w", err)
	}
	u.saved = true
	u.Say("saved revision %d in %s", b.Header.Revision, u.Backup)
	if b.Header.Encryption == nil {
		u.Say("warning: the backup is not encrypted, and holds the CA key and all Secrets")
	}
	path, err := filepath.Abs(u.Backup)
	if err == nil && !u.leaderless && len(slices.Compact(u.installed)) == 1 && u.pending[0].Role == layout.Server {
		u.described.Notes.Backups = map[string]description.Backup{u.installed[0]: {Path: path, By: description.Author()}}
		_ = u.described.Store(ctx) // in case of an interrupt; the end of the run stores it again, and reports a failure
	}
	return nil
}
