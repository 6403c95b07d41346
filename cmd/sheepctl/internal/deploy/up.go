package deploy

import (
	"cmp"
	"context"
	"errors"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/kubeconfig"
)

// Up installs the services that are missing, gives the others the settings of the cluster file, and adds the cluster to a kubeconfig file.
func Up(ctx context.Context, o Options, path string) error {
	path, err := Resolve(".", path)
	if err := cmp.Or(err, kubeconfig.Check(path)); err != nil {
		return err
	}
	u := newUp(o.Begin())
	verify := func(ctx context.Context) error {
		u.adoptFile()
		unreachable := AwaitVIP(ctx, u.Session) // the kubeconfig is needed to find the cause
		return errors.Join(unreachable, SaveKubeconfig(ctx, u.Session, path))
	}
	preview := func(ctx context.Context) error {
		if u.DryRun {
			EnsureRestic(ctx, u.Session)
			EnsureDRBD(ctx, u.Session)
			u.Say("the kubeconfig would go to %s", path)
			return u.reconnectStranded(ctx)
		}
		return nil
	}
	return u.Execute(ctx, Command{EveryMachine: len(o.Workers) == 0, Installs: true,
		Choose: []Step{u.SelectListed, u.keepRoles},
		Resume: []Step{u.endTrials},
		Plan:   []Step{u.prepare, preview},
		Act:    []Step{u.reconnectStranded, u.applyChanges, u.installer.Apply},
		Verify: []Step{verify, u.installer.FinishUp},
	})
}

type up struct {
	*Session
	installer *Installer
	changes   []*change
	// keepsSettings says that a machine has settings that the cluster file lacks.
	keepsSettings bool
}

func newUp(r *Session) *up { return &up{Session: r, installer: NewInstaller(r)} }

// prepare prints the plan, and checks every machine before any is installed.
func (u *up) prepare(ctx context.Context) error {
	for _, s := range u.Services(func(s *Service) bool { return Listed(s) && s.Member() }) {
		if err := u.planJoined(ctx, s); err != nil {
			return err
		}
	}
	if err := Steps(ctx, u.startRestored, u.planRejoins); err != nil {
		return err
	}
	if err := u.planChanges(); err != nil {
		return err
	}
	// A change may be what repairs the cluster, and only new machines need it before that.
	if u.First().Member() && (!u.DryRun || u.First().Running != "") && (len(u.restarting()) == 0 || len(u.Services(Missing)) > 0) {
		if err := u.installer.ReadCluster(ctx); err != nil {
			return err
		}
	}
	for _, h := range ChooseServers(u.Hosts, len(u.Cluster.Members)) {
		h.Say("gets no server: a list of machines gives a cluster one or three. For another number, use --servers")
	}
	u.WarnOfPlacement()
	for _, s := range u.Services(Missing) {
		if err := u.inheritSection(ctx, s); err != nil {
			return err
		}
		u.installer.PlanMissing(s)
	}
	if err := u.checkRevision(ctx); err != nil {
		return err
	}
	if err := u.installer.CheckNew(ctx, u.Services(Missing)); err != nil {
		return err
	}
	return Steps(ctx, u.checkChanges, u.checkRevision, u.checkVIP, u.planRemovals) // checkChanges may be the first to find a leader
}

// inheritSection gives a machine that is added without a cluster file what that file would give it.
func (u *up) inheritSection(ctx context.Context, s *Service) error {
	if u.HasFile() || u.Described == nil || s.Renewed {
		return nil
	}
	settings, declared := u.Described.ForNew(s.Role)
	if u.Described.Sections == nil {
		About(declared.Keys(), u.Outage, "%[2]s gets settings that may have been host-settings: %[1]s. If so, add it with -f", s.Host.Label)
	}
	err := Inherit(ctx, u.installer, s, "the other "+NounOf[s.Role]+"s", settings, false)
	s.NewRecord = RecordOf(declared, s.Role)
	return err
}

// planJoined starts a service that has joined, if it is stopped.
func (u *up) planJoined(ctx context.Context, s *Service) error {
	h := s.Host
	h.Say("%s %s has joined already", s.Role, s.Name())
	if s.Settings.Get("bootstrap") == "true" {
		h.Say("warning: remove bootstrap from %s: if the data directory is lost, it creates a second cluster", s.Role.Config())
	}
	if LeftBehind(u.Session, s) { // planRejoins decides
		return nil
	}
	return u.start(ctx, s)
}

func (u *up) start(ctx context.Context, s *Service) error {
	if s.Running != "" || u.DryRun {
		return nil
	}
	switch _, err := s.Systemctl(ctx, "is-enabled"); {
	case FailedThere(err):
		u.SayOnce("%s: warning: %s is stopped and disabled; to start it: systemctl enable --now %[2]s", s.Host.Label, s.Role.Unit())
		return nil
	case err != nil:
		return err
	}
	s.Host.Say("starting %s", s.Role.Unit())
	_, err := s.Systemctl(ctx, "start")
	return err
}
