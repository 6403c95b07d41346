package podsync

import (
	"context"
	"maps"
	"time"

	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/internal/datareport"
	"github.com/shepherd-project/shepherd/api/wire/poddata"
)

// startDataReports prepares the reports on the data in volumes, if the node declares them.
func (m *Manager) startDataReports(g *loop.Group) {
	if _, declared := m.cfg.Features[poddata.Feature]; !declared {
		return
	}
	const late = "the first file in an emptyDir is noticed late"
	notifier, err := datareport.NewNotifier()
	m.data = &datareport.Config{Paths: m.cfg.Volumes, KubeletDir: m.cfg.KubeletDir, Stat: m.cfg.Volumes.Stat,
		Notifier: notifier, Logger: m.logger}
	if err != nil {
		m.logger.Warn(late+": raise fs.inotify.max_user_instances, and restart the agent", "error", err)
		return
	}
	g.Go("emptyDir watch", func(ctx context.Context) {
		if err := notifier.Run(ctx); err != nil {
			m.logger.Error(late+": restart the agent", "error", err)
		}
	})
}

// watchData returns nil if the node makes no reports.
func (m *Manager) watchData(wake func()) *datareport.Pod {
	if m.data == nil {
		return nil
	}
	return datareport.New(m.data, wake)
}

// dateData returns when each volume was first reported as having data.
func (w *worker) dateData(hasData map[string]bool, now time.Time) map[string]time.Time {
	for volume, has := range hasData {
		if !has || !w.dataSince[volume].IsZero() {
			continue
		}
		if w.dataSince == nil {
			w.dataSince = map[string]time.Time{}
		}
		w.dataSince[volume] = now
	}
	return maps.Clone(w.dataSince)
}
