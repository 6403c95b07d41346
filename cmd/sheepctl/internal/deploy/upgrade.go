package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/description"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

// UpgradeOptions add to Options.
type UpgradeOptions struct {
	Backup         string // the file to save on this machine
	Passphrase     []byte // nil: no encryption
	AllowDowngrade bool
}

// Upgrade saves a backup, then restarts followers, leader and agents with the new programs, one
// at a time. It skips services that run them already.
func Upgrade(ctx context.Context, o Options, options UpgradeOptions) error {
	u := &upgrade{run: o.begin(), UpgradeOptions: options, replaced: map[*host]bool{}}
	u.link.checksums = true
	u.Yes = true // it has no such flag, and loses nothing
	return u.execute(ctx, command{everyMachine: true, stoppedAt: u.stoppedAt,
		choose: []step{u.selectListed},
		plan:   []step{u.findPending, u.plan},
		act:    []step{u.apply},
	})
}

type upgrade struct {
	*run
	UpgradeOptions
	pending   []*service
	done      int
	saved     bool     // the backup
	installed []string // the versions on the servers' machines
	replaced  map[*host]bool
	// leaderless says that stopped servers must get the new programs before the cluster can be asked anything.
	leaderless bool
}

// plan checks every machine before any is changed.
func (u *upgrade) plan(ctx context.Context) error {
	err := u.await(ctx, min(u.Timeout, 30*time.Second), 1, func() error {
		err := u.checkHealth(ctx)
		if err == nil {
			return u.checkUnlisted(ctx)
		}
		for _, s := range u.pending { // one that systemd starts again and again may have seemed to run
			if pid, err := s.mainPID(ctx); err == nil && pid == "0" {
				s.running = ""
			}
		}
		stopped := len(u.services(u.isStoppedServer))
		u.leaderless = u.cluster.Leader == "" && 2*stopped >= len(u.hosts.members(layout.Server))
		if u.leaderless {
			u.say("warning: too many servers are stopped, so the command level is not checked, and the backup follows their start")
			return nil
		}
		return fmt.Errorf("the cluster must be healthy before an upgrade: %w", err)
	})
	if err != nil {
		return err
	}
	if len(u.pending) == 0 {
		u.say("nothing to upgrade: all listed machines run these programs and are healthy")
		return nil
	}
	if err := steps(ctx, u.pending[0].host.upload, u.checkDowngrade); err != nil {
		return err
	}
	if err := each(hostsOf(u.pending), func(h *host) error { return u.stage(ctx, h) }); err != nil {
		return err
	}
	u.show(planUpgrade(u.pending, u.cluster, len(u.hosts.members(layout.Server)), u.Backup))
	return nil
}

func (u *upgrade) isStoppedServer(s *service) bool {
	return s.role == layout.Server && s.running == "" && slices.Contains(u.pending, s)
}

func (u *upgrade) findPending(ctx context.Context) error {
	u.link.checksums = false
	keepJoinedRoles(u.hosts)
	for _, s := range u.services(func(s *service) bool { return listed(s) || s.member() }) {
		h := s.host
		if s.member() && s.running == "" && !listed(s) { // a role that it had earlier
			h.services[s.role] = &service{host: h, role: s.role}
			continue
		}
		if err := checkUpgradable(s, leftBehind(u.run, s)); err != nil {
			return err
		}
		dir, err := u.link.source.Programs(h.arch)
		if err != nil {
			return fmt.Errorf("%s: %w", h.label, err)
		}
		sum, errSum := u.link.source.Sum(filepath.Join(dir, "shepherd"))
		version, errVersion := h.installed(ctx)
		if err := errors.Join(errSum, errVersion); err != nil {
			return err
		}
		if s.running == "" && s.role == layout.Server {
			if installed, err := query(ctx, h, remote.Sum, h.bin+"/shepherd"); err == nil && installed == sum { // a damaged one is replaced
				return fmt.Errorf("%s: %s has these programs already, but is not running: start it; see `journalctl -u %[2]s` there",
					h.label, s.role.Unit())
			}
		}
		if sum != s.running {
			u.pending = append(u.pending, s)
		}
		if s.role == layout.Server {
			u.installed = append(u.installed, version)
		}
		var p plan
		p, s.guessed = planKeptSettings(s, version)
		u.show(p)
	}
	return nil
}

// checkUnlisted compares the cluster with the listed machines.
func (u *upgrade) checkUnlisted(ctx context.Context) error {
	if err := checkServersListed(u.hosts, u.cluster.Members); err != nil {
		return permanent(err)
	}
	nodes, err := u.nodes(ctx)
	vips := map[string][]string{}
	for _, node := range nodes {
		if len(u.pending) > 0 && u.hosts.hasAgent(node.Name) && releasesVIPs(node) {
			var errVIPs error
			vips[node.Name], errVIPs = vipsOf(ctx, u.run, node.Name)
			err = cmp.Or(err, errVIPs)
		}
	}
	u.show(planNodeUpgrades(u.hosts, nodes, vips))
	return err
}

// checkHealth excuses the stopped services that are still to be replaced. It also sorts the pending ones,
// because leadership can move at any time.
func (u *upgrade) checkHealth(ctx context.Context) (err error) {
	if u.cluster, err = u.first().status(ctx); err != nil {
		return err
	}
	slices.SortStableFunc(u.pending, func(a, b *service) int { return turnOf(a, u.cluster) - turnOf(b, u.cluster) })
	for _, s := range u.hosts.members(layout.Server) {
		m, gone := s.in(u.cluster)
		if gone != nil || !u.isStoppedServer(s) {
			err = errors.Join(err, cmp.Or(gone, healthyVoters(m)))
		}
	}
	return errors.Join(err, each(u.hosts.members(layout.Agent), func(s *service) error {
		if s.running == "" {
			return nil
		}
		if u.replaced[s.host] && !slices.Contains(u.pending, s) {
			node, err := u.readNode(ctx, s.name())
			runs := node.Status.NodeInfo.ContainerRuntimeVersion
			if err != nil || runs != "shepherd://"+strings.TrimPrefix(s.host.version, "v") {
				return cmp.Or(err, fmt.Errorf("node %s still reports %s", node.Name, runs))
			}
		}
		return u.checkService(ctx, s)
	}))
}

// checkDowngrade lets the release itself say whether it can read the cluster's state.
func (u *upgrade) checkDowngrade(ctx context.Context) error {
	s, h := u.pending[0], u.pending[0].host
	newer := slices.IndexFunc(u.installed, func(version string) bool { return older(h.version, version) })
	if mayBeOlder := newer >= 0 || u.AllowDowngrade; mayBeOlder && s.role == layout.Server && !u.leaderless {
		save := remote.Program{Args: s.sheepctl("get", "--raw", backup.Path), Stdout: h.stage + "/backup"}
		if err := do(ctx, h, remote.Run, save); err != nil {
			return err
		}
		if err := h.readBackup(ctx, nil); errors.Is(err, errTooOld) {
			return fmt.Errorf("%s does not support the cluster's command level %d, so its servers would not start.\n"+
				"To go back, restore the backup from before the upgrade, which loses all later changes: %s",
				h.version, u.cluster.Level, u.wayBack(h.version))
		} else if err != nil {
			return err
		}
	}
	if newer >= 0 && !u.AllowDowngrade {
		return fmt.Errorf("%s is older than the servers' %s: check --from, or give --allow-downgrade", h.version, u.installed[newer])
	}
	return nil
}

// wayBack is the command that restores the last state of a release.
func (u *upgrade) wayBack(version string) string {
	saved := u.described.BackupOf(version)
	servers, workers := labels(hostsOf(u.hosts.members(layout.Server))), labels(hostsOf(u.hosts.members(layout.Agent)))
	return fmt.Sprintf("`%s`. %s has saved that file", Quote("sheepctl", "cluster", "restore", saved.Path, "--from", u.From,
		"--servers", strings.Join(servers, ","), "--workers", strings.Join(workers, ",")), printable(saved.By))
}

// stage uploads the release, and lets it check the machine's configuration files.
func (u *upgrade) stage(ctx context.Context, h *host) error {
	if err := h.upload(ctx); err != nil {
		return err
	}
	if h.packager != "" {
		file, err := u.link.source.File(h.arch, h.packager)
		if err != nil {
			return fmt.Errorf("%s was installed from a package, so --from needs the release's %s beside its archive: %w", h.label, h.packager, err)
		}
		if err := h.send(ctx, file, "shepherd."+h.packager, 0o600); err != nil {
			return err
		}
	}
	return do(ctx, h, remote.Run, remote.Program{Args: []string{h.stage + "/shepherd", "install", "--dry-run"}})
}

func (u *upgrade) saveBackup(ctx context.Context) error {
	u.say("saving a backup")
	first := u.first()
	b, err := backup.Save(u.Backup, u.Passphrase, func(w io.Writer) error {
		get := remote.Program{Args: first.sheepctl("get", "--raw", backup.Path)}
		_, err := stream(ctx, first.host, remote.Run, get, nil, func(r io.Reader) error { return backup.Copy(w, r, u.Passphrase) })
		return err
	})
	if err != nil {
		return fmt.Errorf("no backup was saved: %w", err)
	}
	u.saved = true
	u.say("saved revision %d in %s", b.Header.Revision, u.Backup)
	if b.Header.Encryption == nil {
		u.say("warning: the backup is not encrypted, and holds the CA key and all Secrets")
	}
	path, err := filepath.Abs(u.Backup)
	if err == nil && !u.leaderless && len(slices.Compact(u.installed)) == 1 && u.pending[0].role == layout.Server {
		u.notes.Backups = map[string]description.Backup{u.installed[0]: {Path: path, By: description.Author()}}
		_ = u.storeDescription(ctx) // in case of an interrupt; the end of the run stores it again, and reports a failure
	}
	return nil
}
