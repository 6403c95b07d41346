// Package restore is `sheepctl cluster restore`. Run lists the steps, and each can be repeated after an interrupt.
//
//	backup.go, source.go          the backup, and the bucket from which it came
//	check.go, plan.go             the checks before the first change; announce.go prints their results
//	oldcluster.go                 whether servers of the old cluster still run
//	lineage.go, succession.go     which machine follows which old one
//	repeat.go                     whether an unfinished restore may be continued
//	namesakes.go                  a machine that a later run lists in place of another with its name
//	protections.go                what the old servers have revoked since the backup
//	rehearsal.go, spares.go       a test restore, and the machines that still have one
//	apiaddress.go, vip.go         the addresses that clients use
//	copies.go, disks.go, later.go the copies on the disks, and which of them a claim gets
//	volumes.go, replicas.go       volumes that are missing, or deleted since the backup
//	images.go                     imported images
//	takeover.go                   the confirmation, the removal of lost nodes, and the proof
package restore

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/api/base/backoff"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cluster/consensus"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/backupcontent"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/clusterfile"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/access"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/dialogue"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/install"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/restart"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/transfer"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/session"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/kubeconfig"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

// Options add to those of the session.
type Options struct {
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
	// Rehearse makes another cluster on spare machines. Kubeconfig must then be a file of its own.
	Rehearse bool
}

// restore installs a cluster whose first server begins with a backup.
type restore struct {
	*session.Connection
	removals *session.Removals

	Options
	lineage
	*content
	installer *install.Installer
	x         *transfer.Transfer
	retarget  *backup.Change // for the backup's schedule, or nil
	scratch   string         // directory of a downloaded backup

	// These parts have their own state, and do not know the restore.
	old         *oldCluster
	rehearsals  *earlierRehearsals
	revocations *revocations
	volumes     *volumeRestore

	continued           bool // an interrupted run has restored the first server
	confirmed, vipWorks bool
	kept                []string // the lost nodes that cannot be removed yet

	address  string          // at which the first server was a member
	released []string        // the nodes whose machines have another key than in the backup
	outdated []*machine.Host // the machines whose programs are replaced
}

// Run rebuilds a cluster from a backup, on its old machines or on blank ones.
func Run(ctx context.Context, o session.Options, options Options) (err error) {
	run := o.Begin()
	t := &restore{Connection: run.Connection, removals: run.Removals, Options: options, content: &content{}}
	defer func() { err = errors.Join(err, os.RemoveAll(t.scratch)) }()
	t.Restoring = true
	t.installer = install.New(run.Removals, run.Lock)
	t.x = transfer.New(t.Connection)
	t.Kubeconfig, err = clusterfile.Resolve(".", t.Kubeconfig)
	if err := cmp.Or(err, kubeconfig.Check(t.Kubeconfig)); err != nil {
		return err
	}
	t.old = &oldCluster{Connection: t.Connection, content: t.content, kubeconfig: t.Kubeconfig}
	t.rehearsals = &earlierRehearsals{Connection: t.Connection, content: t.content}
	t.revocations = &revocations{Connection: t.Connection, content: t.content}
	t.volumes = newVolumeRestore(t.x, t.content)
	if t.Rehearse {
		if len(t.Servers)+len(t.Machines) == 0 {
			return errors.New("a rehearsal needs spare machines: list them as x,y, or give --servers and --workers")
		}
		if err := kubeconfig.CheckForRehearsal(t.Kubeconfig); err != nil {
			return err
		}
	}
	if t.File != "" {
		if err := t.open(); err != nil {
			return session.Unchanged(err)
		}
	}
	choose := []session.Step{t.fetch, t.selectHosts}
	if len(t.Servers)+len(t.Machines) == 0 {
		if t.saved.Described == nil || len(t.Workers) > 0 {
			return errors.New("no servers: list machines as a,b,c, or give --servers or --file cluster.yaml")
		}
		t.Servers, t.Workers = t.saved.Described.SSHAddresses()
		t.SSHUser = cmp.Or(t.SSHUser, t.saved.Described.SSHUser)
		choose = append(choose, t.refuseRunning)
	}
	return run.Execute(ctx, session.Command{ReplacesPrograms: true,
		Choose: choose,
		Plan:   []session.Step{t.planOrContinue},
		Act: []session.Step{t.rehearsals.erase, t.replaceState, t.installer.StartFirst, t.useSource, t.refuseUndeclaredTest,
			t.volumes.holdVolumes, t.volumes.holdContested, t.reassignNames, t.installer.RecertifyAgents, t.installer.AddServers,
			t.reconnectAgents, t.join, t.saveKubeconfig, t.takeOver, t.prove, t.conclude},
		Verify: []session.Step{t.installer.FinishUp},
	})
}

func (t *restore) saveKubeconfig(ctx context.Context) error {
	if t.Rehearse {
		if err := kubeconfig.ForgetRehearsals(t.Kubeconfig); err != nil {
			return err
		}
	}
	return access.SaveKubeconfig(ctx, t.Connection, t.Kubeconfig, t.old.endpoints...)
}

// refuseRunning keeps an empty shell variable from turning a restore onto other machines into the rollback of the original.
func (t *restore) refuseRunning(context.Context) error {
	if len(t.Services(session.Serves)) == 0 {
		t.Cost("no machines are listed, so the restore goes onto those of the backup: %s", dialogue.Some(machine.Labels(t.Hosts)))
		return nil
	}
	return fmt.Errorf("no machines are listed, and servers run on those of the backup. To restore onto them, add: %s",
		remote.Quote("--servers", strings.Join(t.Servers, ","), "--workers", strings.Join(t.Workers, ",")))
}

func (t *restore) open() (err error) {
	if t.backup, err = t.Passphrase.Open(t.File); err != nil {
		return err
	}
	if t.backup.Newer != nil {
		return t.backup.Newer
	}
	if err := t.backup.CheckKind(t.Rehearse); err != nil {
		return err
	}
	t.saved, err = backupcontent.Read(t.backup)
	return err
}

func (t *restore) planOrContinue(ctx context.Context) (err error) {
	h := t.backup.Header
	t.Say("the backup is sound: cluster %s, %d objects, saved %s", h.ClusterID, t.backup.Store.View().Len(), h.Created.Format(time.RFC3339))
	t.machines = machinesOf(t.saved, t.backup.Servers)
	if t.Rehearse {
		t.leaveOutShared()
	}
	t.planSource(ctx)
	t.continued, err = t.begun(ctx)
	switch {
	case err != nil:
		return err
	case t.continued:
		return t.planRepetition(ctx)
	case t.Rehearse:
		return session.Steps(ctx, t.plan, t.announceRehearsal)
	}
	return session.Steps(ctx, t.plan, t.announce)
}

func (t *restore) replaceState(ctx context.Context) error {
	if t.continued {
		return nil
	}
	return session.Steps(ctx, t.retire, t.volumes.stopUnsafeAgents, t.awaitLeases, t.restoreFirst)
}

func (t *restore) conclude(ctx context.Context) error {
	t.installer.Interim = false
	if err := t.Await(ctx, t.Timeout, 1, func() error { return t.installer.Verify(ctx) }); err != nil {
		return err
	}
	switch {
	case t.Rehearse:
		t.Say("the rehearsal has the state of %s. Look at it with `%s`", t.backup.Header.Created.Format(time.RFC3339), t.rehearsalCommand("get", "pods", "-A"))
	case t.continued:
		t.Say("the interrupted restore is complete; changes since it began are kept")
	default:
		t.Say("the cluster is restored to %s", t.backup.Header.Created.Format(time.RFC3339))
	}
	return nil
}

// join installs what is missing. Lost nodes leave afterwards, so the numbers are not final.
func (t *restore) join(ctx context.Context) error {
	t.installer.Interim = true
	return t.installer.Apply(ctx)
}

// begun reports whether an interrupted run has restored the first server already. It then plans
// the other machines.
func (t *restore) begun(ctx context.Context) (bool, error) {
	for _, s := range t.Services(func(s *machine.Service) bool { return s.Role == layout.Server && s.Member() }) {
		path := s.DataDir() + "/" + machine.RestoreMarker
		marker, err := s.Host.Read(ctx, path)
		if err != nil {
			return false, err
		}
		identity, rest, _ := strings.Cut(marker, "\n")
		var decided decisions
		if err := json.Unmarshal([]byte(cmp.Or(rest, "{}")), &decided); err != nil {
			return false, fmt.Errorf("%s: %s is damaged: %w; delete it to start over", s.Host.Label, path, err)
		}
		if identity != t.identity() && decided.Origin != "" && t.backup.Header.Epoch > decided.Epoch {
			return false, fmt.Errorf("the restore of %s is not complete, and this backup was made since it began. To continue, name that one. To restore this one, delete %s on %s",
				decided.Origin, path, s.Host.Label)
		}
		if identity != t.identity() {
			continue
		}
		s.Host.Say("continuing the restore that was interrupted. The backup is not restored again; to start over, delete %s there", path)
		t.decided = decided
		t.PutFirst(s.Host)
		t.chooseRoles()
		if err := session.Steps(ctx, s.Host.Upload, t.follow); err != nil {
			return false, err
		}
		return true, t.installer.CheckNew(ctx, t.Services(machine.Missing))
	}
	return false, nil
}

// retire stops all old servers before any data is moved, so that none goes on alone.
func (t *restore) retire(ctx context.Context) error {
	if err := machine.Each(t.old.listed, func(s *machine.Service) error { return s.Stop(ctx) }); err != nil {
		return err
	}
	for _, h := range t.outdated {
		if err := machine.Do(ctx, h, remote.ReplacePrograms, remote.Release{Stage: h.Stage}); err != nil {
			return err
		}
	}
	return machine.Each(t.old.listed, func(s *machine.Service) error {
		if !machine.Listed(s) {
			return s.SetAside(ctx, false)
		}
		return install.Reset(ctx, s)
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
	if t.Rehearse { // it shares no volume with the original
		return nil
	}
	if longest > 0 {
		t.Say("waiting %v, until the leases of fenced pods have ended", longest)
	}
	backoff.Sleep(ctx, longest)
	return ctx.Err()
}

func (t *restore) restoreFirst(ctx context.Context) error {
	first := t.First()
	h := first.Host
	h.Say("restoring the backup as server %s", first.Name())
	var laterStates []string
	if !t.Rehearse {
		var err error
		if laterStates, t.decided.Protected, err = t.revocations.sendLaterStates(ctx); err != nil {
			return err
		}
	}
	decided, err := json.Marshal(t.decided)
	if err != nil {
		return err
	}
	args := []string{h.Stage + "/sheepctl", "backup", "restore", "backup", "--passphrase-file", "/dev/stdin",
		"--data-dir", first.DataDir(), "--name", first.Name(),
		"--advertise", cmp.Or(first.Settings.Get("advertise"), t.address, net.JoinHostPort(h.Address, "9876"))}
	if t.Rehearse {
		args = append(args, "--rehearse")
	} else {
		args = append(args, "--hold-volumes")
	}
	args = append(args, laterStates...)
	if len(t.released) > 0 {
		args = append(args, "--release-nodes", strings.Join(t.released, ","))
	}
	// The default epoch exceeds only that of the backup. If the clock has not passed the epoch of the
	// old servers, the agents would see a rollback instead of a restore.
	if t.old.epoch > t.backup.Header.Epoch {
		epoch := consensus.NextEpoch(t.old.epoch, h.Now())
		args = append(args, "--epoch", strconv.FormatUint(epoch, 10))
	}
	restore := remote.Marked{
		Program: remote.Program{Args: args, Dir: h.Stage, Input: t.Passphrase.Text()},
		Path:    first.DataDir() + "/" + machine.RestoreMarker,
		Text:    t.identity() + "\n" + string(decided),
	}
	_, err = machine.Stream(ctx, h, remote.RunAndMark, restore, nil, func(r io.Reader) error {
		output, err := io.ReadAll(r)
		for line := range strings.Lines(string(output)) { // the others are for a restore by hand
			if strings.HasPrefix(line, backup.ProtectionsPrefix) {
				h.Say("%s", line)
			}
		}
		return err
	})
	return err
}

// reconnectAgents gives the agents that have joined a valid token, and the new servers' addresses
// if they know none of them. One whose program was replaced restarts. Their pods keep running.
func (t *restore) reconnectAgents(ctx context.Context) error {
	var addresses []string
	for _, m := range t.Cluster.Members {
		addresses = append(addresses, m.Address)
	}
	return machine.Each(t.Services(func(s *machine.Service) bool { return s.Role == layout.Agent && s.Member() }), func(s *machine.Service) error {
		if err := t.installer.SendToken(ctx, s); err != nil {
			return err
		}
		known := slices.ContainsFunc(s.Settings["join"], func(a string) bool { return slices.Contains(addresses, a) })
		if !known {
			s.Host.Say("agent %s gets the servers' new addresses", s.Name())
			text, err := layout.Edit([]byte(s.Config), machine.Merged(s.Settings, layout.Settings{"join": addresses}))
			if err == nil { // it stops first, so that a repeated run starts it
				_, err = s.Systemctl(ctx, "stop")
			}
			if err == nil {
				err = s.Host.Write(ctx, s.Role.Config(), text)
			}
			if err != nil {
				return err
			}
		}
		if !machine.Listed(s) && s.Running == "" {
			return nil
		}
		return runInstalled(ctx, s)
	})
}

// runInstalled enables and starts an agent. One that runs another program than the installed one restarts.
func runInstalled(ctx context.Context, s *machine.Service) error {
	h := s.Host
	pid, err := s.MainPID(ctx)
	if err != nil {
		return err
	}
	running, errRunning := machine.Query(ctx, h, remote.Sum, "/proc/"+pid+"/exe")
	installed, errInstalled := machine.Query(ctx, h, remote.Sum, h.Bin+"/shepherd")
	if err := cmp.Or(errRunning, errInstalled); err != nil {
		return err
	}
	if running != "" && running != installed {
		h.Say("restarting the agent with the servers' release")
		if _, err := restart.Reload(ctx, s); err != nil {
			return err
		}
	}
	_, err = s.Systemctl(ctx, "--quiet", "enable", "--now")
	return err
}
