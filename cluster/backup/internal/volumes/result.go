package volumes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/restic"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/vault"
)

// errOver is returned for a task that the node does not have, or no longer.
var errOver = errors.New("the task is over")

// taskOf returns a node's task if it is valid.
func (w *world) taskOf(node, id string) (*task, error) {
	i := slices.IndexFunc(w.tasks, func(t *task) bool { return t.Node == node && t.ID == id && id != "" })
	if i < 0 {
		return nil, errOver
	}
	valid, err := w.isValid(w.tasks[i])
	if err == nil && !valid {
		err = errOver
	}
	return w.tasks[i], err
}

// receive is the leader's half of a node's report.
func (s *Service) receive(ctx context.Context, term uint64, node string, report volumebackup.Report) (volumebackup.Meeting, error) {
	w, err := s.world()
	if err != nil {
		return volumebackup.Meeting{}, err
	}
	t, err := w.taskOf(node, report.Task)
	if errors.Is(err, errOver) { // the node's server may have applied a new task before the leader has
		if w, err = s.currentWorld(ctx); err == nil {
			t, err = w.taskOf(node, report.Task)
		}
	}
	if err != nil {
		return volumebackup.Meeting{}, err
	}
	s.hear(t, report.Progress)
	switch {
	case report.Done:
		return volumebackup.Meeting{}, s.finish(ctx, term, w, t, report)
	case report.Position != nil && t.Set != "":
		return s.meetings.attend(ctx, w, t, *report.Position), nil
	}
	return volumebackup.Meeting{}, nil
}

// finish takes the last report of a task.
func (s *Service) finish(ctx context.Context, term uint64, w *world, t *task, report volumebackup.Report) (err error) {
	c := new(change)
	switch {
	case report.Error != "" || report.NoRestic:
		err = s.fail(c, w, t, fmt.Sprintf("node %s: %s", t.Node, report.Error), report.NoRestic)
	case t.Kind == volumebackup.KindFill:
		err = w.finishRestore(c, t)
	default:
		return s.finishBackup(ctx, term, w, t, report)
	}
	if err != nil {
		return err
	}
	return s.commit(ctx, term, c)
}

func (s *Service) hear(t *task, p volumebackup.Progress) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c, known := s.contacts[t.ID]
	if !known {
		c.began = time.Now()
	}
	c.heard, c.reported = time.Now(), true
	c.progress = volumebackup.Progress{Step: storedMessage(p.Step[:min(len(p.Step), 40)]), Bytes: max(0, p.Bytes), Total: max(0, p.Total)}
	s.contacts[t.ID] = c
}

// fail ends a backup, or an attempt of a restore.
func (s *Service) fail(c *change, w *world, t *task, message string, noRestic bool) error {
	s.cfg.Logger.Error("a volume backup or restore failed, and will be retried", "task", t.Kind, "claim", t.Volumes[0].claimName(), "error", storedMessage(message))
	if t.Kind == volumebackup.KindFill {
		t.ID, t.Password = "", ""
		t.fail(w.now, message, noRestic)
		c.save(t)
		return nil
	}
	claims, err := w.claimsOf(t)
	for _, claim := range claims {
		claim.record.endAttempt(t.ScheduleRevision, t.Revision)
		claim.record.fail(w.now, message, noRestic)
		c.save(claim.record)
	}
	c.remove(t.object)
	return err
}

// errRecording makes a node repeat its report.
var errRecording = errors.New("the result is being recorded")

// finishBackup records a result. The target may be slower than a forwarded request may be, so the
// work outlives the request, and the node asks until its task is over.
func (s *Service) finishBackup(ctx context.Context, term uint64, w *world, t *task, report volumebackup.Report) error {
	s.mu.Lock()
	l := s.leader
	s.mu.Unlock()
	if l == nil || l.term != term {
		return errConflict
	}
	done := make(chan error, 1)
	l.spawn(recordJob+t.ID, func(ctx context.Context) error {
		err := l.record(ctx, w, t, report)
		done <- err
		return err
	})
	select {
	case err := <-done:
		return err
	case <-time.After(volumebackup.ReportInterval):
	case <-ctx.Done():
	}
	return errRecording
}

// record makes the snapshots of a task count: all of them, or none.
func (l *leader) record(ctx context.Context, w *world, t *task, report volumebackup.Report) error {
	claims, err := w.claimsOf(t)
	if err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	backups, err := l.readBack(limited, w, t, report.Snapshots)
	for i := 0; err == nil && i < len(backups); i++ {
		backups[i].ClaimUID = claims[i].UID
		backups[i].Cut = t.cutOf(report)
		err = w.enter(limited, claims[i], backups[i])
	}
	c := new(change)
	switch {
	case ctx.Err() != nil:
		return errConflict
	case err != nil:
		err = l.fail(c, w, t, err.Error(), false)
		c.err = errors.Join(c.err, err)
		return l.commit(ctx, l.term, c)
	}
	for i, claim := range claims {
		r := claim.record
		r.Newest, r.Target, r.Pause, r.Unchecked = backups[i], w.schedule.Target, max(0, report.Pause), true
		r.WasRequested = w.requested(claim)
		r.endAttempt(t.ScheduleRevision, t.Revision)
		r.failure = failure{Failures: r.Failures} // the check resets the backoff
		r.Set, r.Apart = t.whyApart(report)
		r.RestoreError = ""
		if report.RestoreError != "" {
			r.RestoreError = storedMessage(fmt.Sprintf("node %s: %s", t.Node, report.RestoreError))
		}
		c.save(r)
		l.cfg.Logger.Info("volume backup saved", "claim", claim.name(), "snapshot", r.Newest.Snapshot[:8], "bytes", r.Newest.Bytes, "pause", r.Pause)
	}
	c.remove(t.object)
	return l.commit(ctx, l.term, c)
}

// readBack returns a backup for each volume of the task. Its revision is the servers' own, and its
// time lies within the task.
func (l *leader) readBack(ctx context.Context, w *world, t *task, snapshots []volumebackup.Snapshot) (backups []volumebackup.Backup, err error) {
	group, instant := t.ID, t.Time
	for _, v := range t.Volumes {
		i := slices.IndexFunc(snapshots, func(s volumebackup.Snapshot) bool { return s.Volume == v.Name && restic.IsID(s.ID) })
		if i < 0 || snapshots[i].ID == v.Snapshot {
			return nil, fmt.Errorf("node %s has reported no new snapshot of claim %s", t.Node, v.claimName())
		}
		if err := v.Repository.in(w.schedule.Store).CheckSnapshot(ctx, snapshots[i].ID); err != nil {
			return nil, err
		}
		group += snapshots[i].ID
		if at := snapshots[i].Time; at.After(instant) && !at.After(w.now) {
			instant = at.UTC()
		}
		backups = append(backups, volumebackup.Backup{
			Cluster: l.cfg.ClusterID, Namespace: v.Namespace, Claim: v.Claim, Revision: t.Revision,
			Repository: v.Repository.Path, Snapshot: snapshots[i].ID, Bytes: max(0, snapshots[i].Bytes), Dump: snapshots[i].Dump, GroupSize: len(t.Volumes),
		})
	}
	for i := range backups {
		backups[i].Group, backups[i].Time = restic.ID([]byte(group))[:vault.IDLength], instant
	}
	return backups, nil
}
