package deploy

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/api/backoff"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster"
	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/backupcontent"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/kubeconfig"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

// RestoreOptions add to Options.
type RestoreOptions struct {
	// File is the backup on this machine. If it is empty, Name is looked for on the listed machines.
	File, Name string
	Passphrase backup.Passphrase
	Kubeconfig string
	// Origin is how the user can name this backup again.
	Origin string
	// S3 is the prefix from which the backup was fetched, or nil.
	S3 *backup.S3
	// Confirm confirms the restore, so the original cluster must be gone.
	Confirm bool
}

// restore installs a cluster whose first server begins with a backup.
type restore struct {
	*run
	RestoreOptions
	lineage
	installer *installer
	backup    *backup.Backup
	retarget  *backup.Change // for its schedule, or nil
	saved     backupcontent.Objects
	x         *transfer
	disks     *disks          // nil until they are read
	switched  map[string]bool // the claims that the restore has taken from the backup's volumes
	scratch   string          // directory of a downloaded backup

	continued           bool // an interrupted run has restored the first server
	confirmed, vipWorks bool
	kept                []string // the lost nodes that cannot be removed yet

	old      []*service // the servers whose data is set aside
	oldEpoch uint64     // their restore epoch; 0 if none of them responds
	address  string     // at which the first server was a member
	former   []string   // the endpoints of all old servers
	released []string   // the nodes whose machines have another key than in the backup
	outdated []*host    // the machines whose programs are replaced
}

// Restore rebuilds a cluster from a backup, on its old machines or on blank ones.
func Restore(ctx context.Context, o Options, options RestoreOptions) (err error) {
	t := &restore{run: o.begin(), RestoreOptions: options, switched: map[string]bool{}}
	defer func() { err = errors.Join(err, os.RemoveAll(t.scratch)) }()
	t.restoring = true
	t.installer = newInstaller(t.run)
	t.x = newTransfer(t.run)
	t.Kubeconfig, err = resolve(".", t.Kubeconfig)
	if err := cmp.Or(err, kubeconfig.Check(t.Kubeconfig)); err != nil {
		return err
	}
	if t.File != "" {
		if err := t.open(); err != nil {
			return unchanged(err)
		}
	}
	choose := []step{t.fetch, t.selectHosts}
	if len(t.Servers)+len(t.Machines) == 0 {
		if t.saved.Described == nil || len(t.Workers) > 0 {
			return errors.New("no servers: list machines as a,b,c, or give --servers or --file cluster.yaml")
		}
		t.Servers, t.Workers = t.saved.Described.SSHAddresses()
		t.SSHUser = cmp.Or(t.SSHUser, t.saved.Described.SSHUser)
		choose = append(choose, t.refuseRunning)
	}
	saveKubeconfig := func(ctx context.Context) error { return saveKubeconfig(ctx, t.run, t.Kubeconfig, t.former...) }
	return t.execute(ctx, command{
		choose: choose,
		plan:   []step{t.planOrContinue},
		act: []step{t.replaceState, t.installer.startFirst, t.useSource, t.holdVolumes, t.holdContested,
			t.installer.addServers, t.reconnectAgents, t.join, saveKubeconfig, t.takeOver, t.prove, t.conclude},
		verify: []step{t.installer.finishUp},
	})
}

// refuseRunning keeps an empty shell variable from turning a rehearsal into the rollback of the original.
func (t *restore) refuseRunning(context.Context) error {
	if len(t.services(serves)) == 0 {
		t.cost("no machines are listed, so the restore goes onto those of the backup: %s", some(labels(t.hosts)))
		return nil
	}
	return fmt.Errorf("no machines are listed, and servers run on those of the backup. To restore onto them, add: %s",
		Quote("--servers", strings.Join(t.Servers, ","), "--workers", strings.Join(t.Workers, ",")))
}

func (t *restore) open() (err error) {
	if t.backup, err = t.Passphrase.Open(t.File); err != nil {
		return err
	}
	if t.backup.Newer != nil {
		return t.backup.Newer
	}
	t.saved, err = backupcontent.Read(t.backup)
	return err
}

func (t *restore) planOrContinue(ctx context.Context) (err error) {
	h := t.backup.Header
	t.say("the backup is sound: cluster %s, %d objects, saved %s", h.ClusterID, t.backup.Store.View().Len(), h.Created.Format(time.RFC3339))
	t.machines = machinesOf(t.saved, t.backup.Servers)
	t.planSource(ctx)
	if t.continued, err = t.begun(ctx); err != nil || t.continued {
		t.Yes = true // the first run has asked
		return err
	}
	return steps(ctx, t.plan, t.announce)
}

func (t *restore) replaceState(ctx context.Context) error {
	if t.continued {
		return nil
	}
	return steps(ctx, t.retire, t.stopEarlierAgents, t.awaitLeases, t.restoreFirst)
}

func (t *restore) conclude(ctx context.Context) error {
	t.installer.interim = false
	if err := t.await(ctx, t.Timeout, 1, func() error { return t.installer.verify(ctx) }); err != nil {
		return err
	}
	if t.continued {
		t.say("the interrupted restore is complete; changes since it began are kept")
	} else {
		t.say("the cluster is restored to %s", t.backup.Header.Created.Format(time.RFC3339))
	}
	return nil
}

// join installs what is missing. Lost nodes leave afterwards, so the numbers are not final.
func (t *restore) join(ctx context.Context) error {
	t.installer.interim = true
	return t.installer.apply(ctx)
}

// identity tells this backup from others.
func (t *restore) identity() string {
	h := t.backup.Header
	return fmt.Sprintf("%s %d %s", h.ClusterID, h.Revision, h.Created.Format(time.RFC3339Nano))
}

// begun reports whether an interrupted run has restored the first server already. It then plans
// the other machines.
func (t *restore) begun(ctx context.Context) (bool, error) {
	for _, s := range t.services(func(s *service) bool { return s.role == layout.Server && s.member() }) {
		path := s.dataDir() + "/" + restoreMarker
		marker, err := s.host.read(ctx, path)
		if err != nil {
			return false, err
		}
		identity, rest, _ := strings.Cut(marker, "\n")
		var decided decisions
		if err := json.Unmarshal([]byte(cmp.Or(rest, "{}")), &decided); err != nil {
			return false, fmt.Errorf("%s: %s is damaged: %w; delete it to start over", s.host.label, path, err)
		}
		if identity != t.identity() && decided.Origin != "" && t.backup.Header.Epoch > decided.Epoch {
			return false, fmt.Errorf("the restore of %s is not complete, and this backup was made since it began. To continue, name that one. To restore this one, delete %s on %s",
				decided.Origin, path, s.host.label)
		}
		if identity != t.identity() {
			continue
		}
		s.host.say("continuing the restore that was interrupted. The backup is not restored again; to start over, delete %s there", path)
		t.decided = decided
		t.putFirst(s.host)
		t.chooseRoles()
		if err := steps(ctx, s.host.upload, t.follow); err != nil {
			return false, err
		}
		return true, t.installer.checkNew(ctx, t.services(missing))
	}
	return false, nil
}

// retire stops all old servers before any data is moved, so that none goes on alone.
func (t *restore) retire(ctx context.Context) error {
	if err := each(t.old, func(s *service) error { return s.stop(ctx) }); err != nil {
		return err
	}
	for _, h := range t.outdated {
		if err := do(ctx, h, remote.ReplacePrograms, remote.Release{Stage: h.stage}); err != nil {
			return err
		}
	}
	return each(t.old, func(s *service) error {
		if !listed(s) {
			return s.setAside(ctx, false)
		}
		return reset(ctx, s)
	})
}

// awaitLeases lets fenced pods end: one may have moved to another node since the backup.
func (t *restore) awaitLeases(ctx context.Context) error {
	var longest time.Duration
	for _, p := range t.saved.Pods {
		if lease, err := time.ParseDuration(p.Annotations[wire.AnnotationFence]); err == nil {
			longest = max(longest, lease)
		}
	}
	if longest > 0 {
		t.say("waiting %v, until the leases of fenced pods have ended", longest)
	}
	backoff.Sleep(ctx, longest)
	return ctx.Err()
}

func (t *restore) restoreFirst(ctx context.Context) error {
	first := t.first()
	h := first.host
	h.say("restoring the backup as server %s", first.name())
	decided, err := json.Marshal(t.decided)
	if err != nil {
		return err
	}
	args := []string{h.stage + "/sheepctl", "backup", "restore", "backup", "--passphrase-file", "/dev/stdin",
		"--data-dir", first.dataDir(), "--name", first.name(),
		"--advertise", cmp.Or(first.settings.Get("advertise"), t.address, net.JoinHostPort(h.address, "9876"))}
	if len(t.released) > 0 {
		args = append(args, "--release-nodes", strings.Join(t.released, ","))
	}
	// The default epoch exceeds only that of the backup. If the clock has not passed the epoch of the
	// old servers, the agents would see a rollback instead of a restore.
	if t.oldEpoch > t.backup.Header.Epoch {
		epoch := cluster.NextEpoch(t.oldEpoch, h.now())
		args = append(args, "--epoch", strconv.FormatUint(epoch, 10))
	}
	restore := remote.Marked{
		Program: remote.Program{Args: args, Dir: h.stage, Input: t.Passphrase.Text(), Stdout: "/dev/null"},
		Path:    first.dataDir() + "/" + restoreMarker,
		Text:    t.identity() + "\n" + string(decided),
	}
	return do(ctx, h, remote.RunAndMark, restore)
}

// reconnectAgents gives the agents that have joined a valid token, and the new servers' addresses
// if they know none of them. One whose program was replaced restarts. Their pods keep running.
func (t *restore) reconnectAgents(ctx context.Context) error {
	var addresses []string
	for _, m := range t.cluster.Members {
		addresses = append(addresses, m.Address)
	}
	return each(t.services(func(s *service) bool { return s.role == layout.Agent && s.member() }), func(s *service) error {
		if err := t.installer.sendToken(ctx, s); err != nil {
			return err
		}
		known := slices.ContainsFunc(s.settings["join"], func(a string) bool { return slices.Contains(addresses, a) })
		if !known {
			s.host.say("agent %s gets the servers' new addresses", s.name())
			text, err := layout.Edit([]byte(s.config), merged(s.settings, layout.Settings{"join": addresses}))
			if err == nil { // it stops first, so that a repeated run starts it
				_, err = s.systemctl(ctx, "stop")
			}
			if err == nil {
				err = s.host.write(ctx, s.role.Config(), text)
			}
			if err != nil {
				return err
			}
		}
		if !listed(s) && s.running == "" {
			return nil
		}
		return runInstalled(ctx, s)
	})
}

// runInstalled enables and starts an agent. One that runs another program than the installed one restarts.
func runInstalled(ctx context.Context, s *service) error {
	h := s.host
	pid, err := s.mainPID(ctx)
	if err != nil {
		return err
	}
	running, errRunning := query(ctx, h, remote.Sum, "/proc/"+pid+"/exe")
	installed, errInstalled := query(ctx, h, remote.Sum, h.bin+"/shepherd")
	if err := cmp.Or(errRunning, errInstalled); err != nil {
		return err
	}
	if running != "" && running != installed {
		h.say("restarting the agent with the servers' release")
		if _, err := reload(ctx, s); err != nil {
			return err
		}
	}
	_, err = s.systemctl(ctx, "--quiet", "enable", "--now")
	return err
}
