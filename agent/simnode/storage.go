package simnode

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/upstream"
	"github.com/shepherd-project/shepherd/agent/upstream/apiclient"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
)

// transferTime is how long a Storage takes for a backup, a fill or the last pass of a move.
const transferTime = 5 * time.Second

// Storage stands in for restic and for the copy between nodes.
type Storage interface {
	// Copy gives a directory the files of a local volume.
	Copy(from volumemove.Place, dir string) error
	// Save makes a snapshot. dir is "" for a replicated volume.
	Save(ctx context.Context, relay http.RoundTripper, v volumebackup.Volume, dir string) (volumebackup.Snapshot, error)
	// Fill gives a directory the files of a snapshot.
	Fill(v volumebackup.Volume, dir string) error
}

// SetStorage makes the machine copy data in a move, and run the tasks of backups and restores.
func (m *Machine) SetStorage(s Storage) { m.storage.Store(&s) }

// runVolumeTasks stands in for volumetask. It pauses no pod, so the members of a set are saved apart.
func (a *agent) runVolumeTasks(ctx context.Context) {
	for loop.Sleep(ctx, volumebackup.PollInterval) {
		storage := a.on.storage.Load()
		var tasks []volumebackup.Task
		if storage == nil || apiclient.Call(ctx, a.transport, http.MethodGet, volumebackup.PathTasks, nil, &tasks) != nil {
			continue
		}
		for _, t := range tasks {
			if !loop.Sleep(ctx, transferTime) {
				return
			}
			report := volumebackup.Report{Task: t.ID, Done: true}
			for _, v := range t.Volumes {
				if err := a.transfer(ctx, *storage, t.Kind, v, &report); err != nil {
					report.Error = err.Error()
				}
			}
			// If this fails, the task is over, or is listed again.
			_ = apiclient.Call(ctx, a.transport, http.MethodPost, volumebackup.PathTasks, report, nil)
		}
	}
}

func (a *agent) transfer(
	ctx context.Context, s Storage, kind volumebackup.Kind, v volumebackup.Volume, r *volumebackup.Report,
) (err error) {
	dir := ""
	switch local := a.local.Find(v.Name); {
	case a.replicas.Find(v.Name) != nil:
	case local == nil:
		return fmt.Errorf("volume %s is not on this node", v.Name)
	case kind == volumebackup.KindFill:
		return a.volumes.Local().Fill(ctx, local, func(staging string) (string, error) {
			filled := filepath.Join(staging, "data")
			return filled, errors.Join(os.Mkdir(filled, 0o777), s.Fill(v, filled))
		})
	default:
		if dir, err = a.volumes.Local().Find(local); err != nil {
			return err
		}
	}
	v.Repository = "https://" + upstream.Host + v.Repository
	snapshot, err := s.Save(ctx, a.transport, v, dir)
	r.Snapshots = append(r.Snapshots, snapshot)
	return err
}
