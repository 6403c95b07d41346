package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/version"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
)

// UpgradeOptions add to Options.
type UpgradeOptions struct {
	Backup         string // the file to save on this machine
	Passphrase     []byte // nil: no encryption
	AllowDowngrade bool
	// ServerIDs must include the first server's, if the machines were taken from a kubeconfig:
	// from here, a private address may lead to another cluster.
	ServerIDs []string
}

// Upgrade saves a backup, then restarts followers, leader and agents with the new programs, one
// at a time. It skips services that run them already.
func Upgrade(ctx context.Context, o Options, options UpgradeOptions) error {
	o.discovered = len(options.ServerIDs) > 0
	return o.with(ctx, func(r *run) error {
		u := &upgrade{run: r, UpgradeOptions: options, replaced: map[*host]bool{}}
		if err := u.prepare(ctx); err != nil {
			return unchanged(err)
		}
		switch {
		case len(u.pending) == 0:
			r.say("nothing to upgrade: all listed machines run these programs and are healthy")
			return nil
		case r.DryRun:
			r.say("dry run: all checks passed, nothing was changed. The backup would go to %s", u.Backup)
			return nil
		}
		if err := u.saveBackup(ctx); err != nil {
			return unchanged(fmt.Errorf("no backup was saved: %w", err))
		}
		return u.apply(ctx)
	})
}

type upgrade struct {
	*run
	UpgradeOptions
	cluster  wire.ClusterStatus // at the last health check
	pending  []*service
	replaced map[*host]bool
}

func orEarlier(version string) string { return cmp.Or(version, "an earlier release") }

func (u *upgrade) members(role layout.Role) []*service {
	return u.services(func(s *service) bool { return s.role == role && s.member() })
}

// prepare finds what is to do, and checks every machine before any is changed.
func (u *upgrade) prepare(ctx context.Context) error {
	if err := u.findPending(); err != nil {
		return err
	}
	// An earlier run may have ended between an agent's restart and its health check.
	upgraded := slices.DeleteFunc(u.members(layout.Agent), func(s *service) bool { return slices.Contains(u.pending, s) })
	healthy := func() error {
		if err := u.checkHealth(ctx); err != nil {
			return err
		}
		return u.pingAgents(ctx, upgraded...)
	}
	if err := u.await(ctx, min(u.Timeout, 30*time.Second), 1, healthy); err != nil {
		return fmt.Errorf("the cluster must be healthy before an upgrade: %w", err)
	}
	if err := u.checkUnlisted(ctx); err != nil {
		return err
	}
	if err := each(hostsOf(u.pending), func(h *host) error { return u.stage(ctx, h) }); err != nil {
		return err
	}
	for _, s := range u.pending {
		s.host.say("will upgrade %s to %s", u.describe(s), s.host.version)
	}
	if n := len(u.cluster.Members); n < 3 && len(u.pending) > 0 {
		u.say("warning: with %d server(s), the API is unavailable while one restarts", n)
	}
	return nil
}

func (u *upgrade) findPending() error {
	if len(u.ServerIDs) > 0 && !slices.Contains(u.ServerIDs, u.first().joined.ID) {
		return fmt.Errorf("ssh to %s does not lead to a server of the kubeconfig's cluster: give --servers and --workers", u.first().host.label)
	}
	keepJoinedRoles(u.hosts)
	for _, s := range u.services(func(s *service) bool { return listed(s) || s.member() }) {
		h := s.host
		switch {
		case !s.member():
			return fmt.Errorf("%s has no %s in %s: leave it out, or add it with `sheepctl cluster up`", h.label, s.role, s.settings.DataDir())
		case s.running == "" && !listed(s): // a role that it had earlier
			h.services[s.role] = &service{host: h, role: s.role}
			continue
		case s.onTrial:
			return fmt.Errorf("%s: a change of settings was interrupted: finish it with `sheepctl cluster up` first", h.label)
		case s.running == "":
			return fmt.Errorf("%s: %s is not running: start it first; see `journalctl -u %[2]s` there", h.label, s.role.Unit())
		}
		dir, err := u.source.programs(h.arch)
		if err != nil {
			return fmt.Errorf("%s: %w", h.label, err)
		}
		sum, err := u.source.sum(filepath.Join(dir, "shepherd"))
		if err != nil {
			return err
		}
		if sum != s.running {
			u.pending = append(u.pending, s)
		}
		if keys := s.settings.Ignored(h.wanted[s.role]); len(keys) > 0 {
			h.say("warning: an upgrade changes no settings; %s differs in %v, which `sheepctl cluster up -f` applies", s.role.Config(), keys)
		}
	}
	return nil
}

// checkUnlisted needs every server, because agents must not become newer than any of them.
func (u *upgrade) checkUnlisted(ctx context.Context) error {
	for _, m := range u.cluster.Members {
		if !slices.ContainsFunc(u.members(layout.Server), func(s *service) bool { return s.joined.ID == m.ID }) {
			return fmt.Errorf("server %s (%s) is not listed: an upgrade needs all servers", m.Name, m.Address)
		}
	}
	nodes, err := u.nodes(ctx, nil)
	for _, node := range nodes {
		if !slices.ContainsFunc(u.members(layout.Agent), func(s *service) bool { return s.name() == node.Name }) {
			u.say("warning: node %s is not listed, and stays at %s", node.Name, node.Status.NodeInfo.KubeletVersion)
		}
	}
	return err
}

// checkHealth also sorts the pending services, because leadership can move at any time.
func (u *upgrade) checkHealth(ctx context.Context) (err error) {
	if u.cluster, err = u.first().status(ctx); err != nil {
		return err
	}
	rank := func(s *service) int { return slices.Index([]string{"follower", "leader", "agent"}, u.part(s)) }
	slices.SortStableFunc(u.pending, func(a, b *service) int { return rank(a) - rank(b) })
	_, err = u.nodes(ctx, u.members(layout.Agent))
	return errors.Join(healthyVoters(u.cluster.Members...), err)
}

func (u *upgrade) part(s *service) string {
	switch {
	case s.role == layout.Agent:
		return "agent"
	case s.name() == u.cluster.Leader:
		return "leader"
	}
	return "follower"
}

func (u *upgrade) describe(s *service) string { return u.part(s) + " " + s.name() }

// stage uploads the release, and lets it check the machine's configuration files.
func (u *upgrade) stage(ctx context.Context, h *host) error {
	if err := h.upload(ctx); err != nil {
		return err
	}
	for _, m := range u.cluster.Members {
		if older(h.version, m.Version) && !u.AllowDowngrade {
			return fmt.Errorf("%s: %s is older than %s on server %s: check --from, or give --allow-downgrade", h.label, h.version, m.Version, m.Name)
		}
	}
	if h.packager != "" {
		file, err := u.source.file(h.arch, h.packager)
		if err != nil {
			return fmt.Errorf("%s was installed from a package, so --from needs the release's %s beside its archive: %w", h.label, h.packager, err)
		}
		if err := h.send(ctx, file, "shepherd."+h.packager); err != nil {
			return err
		}
	}
	return h.do(ctx, nil, `"$1/shepherd" install --dry-run`, h.stage)
}

// older is false if a version is unknown.
func older(a, b string) bool {
	va, errA := version.ParseSemantic(a)
	vb, errB := version.ParseSemantic(b)
	return errA == nil && errB == nil && va.LessThan(vb)
}

func (u *upgrade) saveBackup(ctx context.Context) error {
	u.say("saving a backup")
	first := u.first()
	b, err := backup.Save(u.Backup, u.Passphrase, func(w io.Writer) error {
		return first.host.stream(ctx, nil, func(r io.Reader) error { return backup.Copy(w, r, u.Passphrase) }, `"$@"`, first.request(backup.Path)...)
	})
	if err != nil {
		return err
	}
	u.say("saved revision %d in %s", b.Header.Revision, u.Backup)
	if b.Header.Encryption == nil {
		u.say("warning: the backup is not encrypted, and holds the CA key and all Secrets")
	}
	return nil
}
