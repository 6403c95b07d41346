package server

import (
	"cmp"
	"context"
	"net"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/apiserver"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/operation"
	"github.com/shepherd-project/shepherd/cluster/health/findings"
	"github.com/shepherd-project/shepherd/cluster/health/monitor"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/server/internal/serverlist"
)

// drillAftermath is how long after a drill's fault its victim may still be coming back.
const drillAftermath = time.Minute

// findingInputs add what the monitor does not read by itself. They must not block.
func (srv *instance) findingInputs() []func(*findings.State) {
	return []func(*findings.State){
		func(s *findings.State) {
			s.Operation = srv.runningOperation(s.Now, drillAftermath)
			s.Maintenance = s.Operation != nil
		},
		func(s *findings.State) {
			view := srv.store.View()
			s.StoredServers = func(node string) []string { return serverlist.Stored(view, node) }
			s.HasOldCA = func(node string) bool { return join.IsLeftOut(view, node) }
		},
		func(s *findings.State) {
			s.FailingTargets, s.UntriedTargets = srv.notify.Failing(), srv.notify.Untried()
		},
		func(s *findings.State) {
			status, err := srv.backupService.VolumeStatus()
			s.VolumeBackups, s.Missing["volume backups"] = &status, err
		},
	}
}

// runningOperation returns the drill, or the command that changes the machines, or nil. A drill counts for aftermath
// after its fault, unless a command has begun since.
func (srv *instance) runningOperation(now time.Time, aftermath time.Duration) *findings.Operation {
	command := srv.runningCommand(now)
	if command != nil {
		aftermath = 0
	}
	if fault, active := srv.faults.ActiveWithin(aftermath); active {
		return &findings.Operation{Victims: fault.Victims, Since: fault.Since, Until: fault.Until}
	}
	return command
}

func (srv *instance) runningCommand(now time.Time) *findings.Operation {
	lease, found, err := resource.Get[*coordinationv1.Lease](srv.decoder, srv.store.View(), "leases.coordination.k8s.io", operation.Namespace, operation.LeaseName)
	if err != nil || !found || lease.Spec.RenewTime == nil { // in doubt, problems are reported
		return nil
	}
	if now.Sub(lease.Spec.RenewTime.Time).Abs() >= time.Duration(ptr.Deref(lease.Spec.LeaseDurationSeconds, 0))*time.Second {
		return nil
	}
	command := &findings.Operation{Command: cmp.Or(lease.Annotations[operation.Annotation], "up")}
	if lease.Spec.AcquireTime != nil {
		command.Since = lease.Spec.AcquireTime.Time
	}
	return command
}

// newMonitor makes the monitor. It runs once all parts have started.
func (srv *instance) newMonitor() (err error) {
	srv.monitor, err = monitor.New(monitor.Config{
		Cluster: srv.node, Store: srv.store, Inputs: srv.findingInputs(), Dial: srv.cfg.Dial, UnlessAbsent: apiserver.UnlessAbsent,
		DialNode: func(ctx context.Context, node string) (net.Conn, error) { return srv.api.Streams().Dial(ctx, node) },
		DialWebhook: func(ctx context.Context, address string) (net.Conn, error) {
			return srv.api.DialExtension(ctx, address)
		},
		Diagnose: func() wire.ServerDiagnosis { return srv.describe(false) },
		Backups:  func(ctx context.Context) any { return srv.backupService.Summary(ctx) },
		Logger:   srv.logger.Named("findings"), Registerer: srv.registry,
	})
	return err
}
