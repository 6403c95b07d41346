package remove

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/dialogue"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/objects"
)

// backupTimeout is how long an erasure waits for the other servers. A new one makes its first backup at once.
const backupTimeout = time.Minute

const rotationAdvice = "If somebody else may get the disk, run `sheepctl cluster rotate-ca`"

var errNoSchedule = dialogue.Permanent(errors.New("the cluster has no backup schedule; turn it on with `sheepctl backup schedule --interval 6h`"))

// planErasure records where the credentials are, because the machine's settings are gone by the time of the erasure.
func (m *removal) planErasure() {
	leaving := m.leaving()
	for _, s := range leaving {
		if !slices.Contains(m.DataDirs, s.DataDir()) {
			m.DataDirs = append(m.DataDirs, s.DataDir())
		}
	}
	isOwnSuccessor := m.Successor != "" && slices.ContainsFunc(leaving, machine.Listed)
	if len(leaving) > 0 && !isOwnSuccessor {
		m.Erased = false
		m.Say("will erase the cluster's credentials on %s; its volumes stay", m.host.Label)
	}
}

// eraseCredentials leaves nothing on the machine that opens the cluster or its backups.
//
// Invariant: a server's files are erased only while the cluster can do without them. Until then they are one more copy
// of its state, and the removal ends with a warning.
func (m *removal) eraseCredentials(ctx context.Context) error {
	h := m.found // it has no service left in a repeated run, so it is not m.host
	if h == nil || h.Err != nil {
		if m.ServerID != "" && !m.Erased {
			m.Say("warning: the disk of %s was not erased, and has the cluster's CA key and an administrator's certificate. "+
				"Wipe or destroy it, or run `%s` when SSH reaches it. %s", m.Removal.Name, m.erasureCommand(), rotationAdvice)
		}
		return nil
	}
	dirs := m.DataDirs
	if len(dirs) == 0 { // the record is from v0.10.0
		dirs = []string{layout.Settings{}.DataDir()}
	}
	found, err := h.FindCredentials(ctx, m.First().Joined.ClusterID, dirs)
	if err != nil || len(found.Paths) == 0 {
		return err
	}
	if found.OfServer {
		err := m.Await(ctx, min(m.Timeout, backupTimeout), 1, func() error { return m.checkOthers(ctx) })
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			m.Say("warning: %s still has the cluster's CA key and an administrator's certificate, because its files may yet be needed: %v. "+
				"To erase them afterwards, run `%s`. %s", h.Label, err, m.erasureCommand(), rotationAdvice)
			return nil
		}
	}
	if err := h.Erase(ctx, found); err != nil {
		return fmt.Errorf("erase the credentials: %w", err)
	}
	h.Say("the cluster's credentials are erased")
	for _, path := range found.Foreign {
		h.Say("warning: %s is yours and may be shared, so it stays. It opens the cluster or its backups: remove it from this machine", path)
	}
	m.Erased = true
	return nil
}

func (m *removal) erasureCommand() string {
	return "sheepctl cluster remove " + m.Options.Name + " --machine"
}

// checkOthers returns nil if all remaining servers are healthy, and the cluster has a backup.
func (m *removal) checkOthers(ctx context.Context) error {
	status, err := m.First().Status(ctx)
	if err != nil {
		return err
	}
	if err := objects.HealthyVoters(status.Members...); err != nil {
		return err
	}
	var report backup.Report
	if err := m.First().Get(ctx, backup.PathReport+"?summary=true", &report); err != nil {
		return err
	}
	return checkBackup(&report)
}

// checkBackup takes the report of the remaining servers.
func checkBackup(report *backup.Report) error {
	kinds := []string{backup.KindLocal, backup.KindS3, backup.KindDirectory, backup.KindFlags}
	isCurrent := func(t backup.Target) bool { return slices.Contains(kinds, t.Kind) && !t.Newest.IsZero() && !t.Overdue }
	switch {
	case slices.ContainsFunc(report.Targets, isCurrent):
		return nil
	case report.Schedule.Interval == 0 && len(report.Targets) == 0:
		return errNoSchedule
	}
	return errors.New("the other servers have no current backup; make one with `sheepctl backup now`")
}
