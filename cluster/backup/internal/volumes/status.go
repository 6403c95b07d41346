package volumes

import (
	"cmp"
	"time"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/fsm"
)

// Status describes the state that this server has, without progress. It does no I/O.
func (s *Service) Status() (volumebackup.Status, error) {
	w, err := s.world()
	if err != nil {
		return volumebackup.Status{}, err
	}
	return w.status(nil)
}

// StatusOf describes a state, such as that in a backup.
func StatusOf(view *fsm.View, schedule Schedule) (volumebackup.Status, error) {
	w, err := newWorld(view, resource.NewDecoder(1<<20), schedule, view.Time())
	if err != nil {
		return volumebackup.Status{}, err
	}
	return w.status(nil)
}

// status takes the progress by the ID of a task.
func (w *world) status(progress map[string]volumebackup.Progress) (volumebackup.Status, error) {
	status := volumebackup.Status{Enabled: w.schedule.Enabled, Paused: w.schedule.Enabled && !w.writable(), Claims: []volumebackup.Claim{}, Restores: []volumebackup.Restore{}}
	status.TargetInside = w.inside.Via
	claims, err := w.claims()
	for _, c := range claims {
		status.Claims = append(status.Claims, w.describeClaim(c, progress))
	}
	for _, t := range w.tasks {
		if t.Kind == volumebackup.KindFill {
			restore := w.describeRestore(t)
			restore.Progress = progress[t.ID]
			status.Restores = append(status.Restores, restore)
		}
	}
	return status, err
}

func (w *world) describeClaim(c *claim, progress map[string]volumebackup.Progress) volumebackup.Claim {
	r := c.record
	d := volumebackup.Claim{Namespace: c.Namespace, Name: c.Name, Node: c.node, OptedOut: c.optedOut(), Unsupported: !c.supported()}
	d.UID, d.HoldsTarget = c.UID, c.holdsTarget && d.OptedOut
	if r.Target == w.schedule.Target {
		d.Newest, d.Bytes, d.Pause = r.Newest.Time, r.Newest.Bytes, r.Pause
		d.RestoreError = r.RestoreError
		d.Damage = r.Damage
		d.Set, d.Apart = r.Set, r.Apart
		// Beside an empty backup, LastFull stays unless it has been accepted since.
		d.LastFull = c.lastFull(volumebackup.Backup{}, r.LastFull)
	}
	if !w.writable() || !c.included() || w.filling(c) {
		return d
	}
	d.Error, d.NoRestic, d.Warning, d.Note = r.Error, r.NoRestic, r.Warning, r.Note
	d.Pending = w.requested(c) || w.awaitsCheck(c)
	if t := w.backupOf(c); t != nil {
		d.Running, d.Progress = true, progress[t.ID]
	} else if w.awaitsCheck(c) {
		d.Running, d.Progress.Step = true, "checking"
	} else if problem := w.nodeProblem(c.node); problem != "" && w.isDue(c) {
		d.Error, d.NoRestic, d.Pending = problem, false, false
	}
	since := d.Newest
	if since.IsZero() {
		since = c.volume.CreationTimestamp.Time
		if w.schedule.Changed.After(since) {
			since = w.schedule.Changed
		}
	}
	d.Overdue = w.now.Sub(since) > 2*w.schedule.Interval+2*time.Minute
	return d
}

func (w *world) describeRestore(t *task) volumebackup.Restore {
	r := volumebackup.Restore{
		Volume: t.Volumes[0].Name, Into: t.Volumes[0].Claim, IntoNamespace: t.Volumes[0].Namespace, Node: t.Node, Backup: t.Backup,
		Done: t.Done, Error: t.Error, Failures: t.Failures, Retained: t.Retained,
	}
	if !t.Done {
		r.Error = cmp.Or(w.nodeProblem(t.Node), r.Error)
	}
	return r
}
