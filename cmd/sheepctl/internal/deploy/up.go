package deploy

import (
	"cmp"
	"context"
	"errors"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/kubeconfig"
)

// Up installs the services that are missing, gives the others the settings of the cluster file, and adds the cluster to a kubeconfig file.
func Up(ctx context.Context, o Options, path string) error {
	path, err := resolve(".", path)
	if err := cmp.Or(err, kubeconfig.Check(path)); err != nil {
		return err
	}
	u := newUp(o.begin())
	verify := func(ctx context.Context) error {
		u.adoptFile()
		unreachable := awaitVIP(ctx, u.run) // the kubeconfig is needed to find the cause
		return errors.Join(unreachable, saveKubeconfig(ctx, u.run, path))
	}
	preview := func(ctx context.Context) error {
		if u.DryRun {
			ensureRestic(ctx, u.run)
			ensureDRBD(ctx, u.run)
			u.say("the kubeconfig would go to %s", path)
			return u.reconnectStranded(ctx)
		}
		return nil
	}
	return u.execute(ctx, command{everyMachine: len(o.Workers) == 0, installs: true,
		choose: []step{u.selectListed, u.keepRoles},
		resume: []step{u.endTrials},
		plan:   []step{u.prepare, preview},
		act:    []step{u.reconnectStranded, u.applyChanges, u.installer.apply},
		verify: []step{verify, u.installer.finishUp},
	})
}

type up struct {
	*run
	installer *installer
	changes   []*change
	// keepsSettings says that a machine has settings that the cluster file lacks.
	keepsSettings bool
}

func newUp(r *run) *up { return &up{run: r, installer: newInstaller(r)} }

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
		if err := u.installer.readCluster(ctx); err != nil {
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
		u.installer.planMissing(s)
	}
	if err := u.checkRevision(ctx); err != nil {
		return err
	}
	if err := u.installer.checkNew(ctx, u.services(missing)); err != nil {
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
	err := inherit(ctx, u.installer, s, "the other "+nounOf[s.role]+"s", settings, false)
	s.record = record(declared, s.role)
	return err
}

// planJoined starts a service that has joined, if it is stopped.
func (u *up) planJoined(ctx context.Context, s *service) error {
	h := s.host
	h.say("%s %s has joined already", s.role, s.name())
	if s.settings.Get("bootstrap") == "true" {
		h.say("warning: remove bootstrap from %s: if the data directory is lost, it creates a second cluster", s.role.Config())
	}
	if leftBehind(u.run, s) { // planRejoins decides
		return nil
	}
	return u.start(ctx, s)
}

func (u *up) start(ctx context.Context, s *service) error {
	if s.running != "" || u.DryRun {
		return nil
	}
	switch _, err := s.systemctl(ctx, "is-enabled"); {
	case failedThere(err):
		u.sayOnce("%s: warning: %s is stopped and disabled; to start it: systemctl enable --now %[2]s", s.host.label, s.role.Unit())
		return nil
	case err != nil:
		return err
	}
	s.host.say("starting %s", s.role.Unit())
	_, err := s.systemctl(ctx, "start")
	return err
}
