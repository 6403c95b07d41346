package simnode

import (
	"context"
	"os"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/network/peerconn"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
)

// lastPass is how long a move copies while its pods are stopped.
const lastPass = 50 * time.Second

// moveVolumes stands in for volumemover, which needs sockets. It takes the same steps on the disk and sends the
// same reports, but copies data only with a Storage. A move may have only one volume.
func (a *agent) moveVolumes(ctx context.Context) {
	key, err := peerconn.NewKey()
	if err != nil {
		a.on.cfg.OnError(err)
		return
	}
	sent := map[string]volumemove.Report{}
	for loop.SleepOrKick(ctx, time.Second, a.volumesChanged) {
		for _, v := range a.local.All() {
			move := volumemove.Of(v)
			if !move.InFlight() {
				continue
			}
			side := a.receive
			if move.From == a.NodeName {
				side = a.send
			}
			report := volumemove.Report{Move: move.ID, Key: key.Fingerprint()}
			if err := side(ctx, v, move, &report); err != nil {
				report.Problem, report.Fatal = err.Error(), true
			}
			if report != sent[v.Name] && a.client.Objects().ReportMove(ctx, v, report) == nil {
				sent[v.Name] = report
			}
		}
	}
}

func (a *agent) send(ctx context.Context, v *corev1.PersistentVolume, m *volumemove.Move, r *volumemove.Report) error {
	r.Bytes, r.Files = 1<<20, 1
	switch m.Phase {
	case volumemove.Planning:
		r.Step = volumemove.Connected
	case volumemove.Copying:
		r.Step = volumemove.CaughtUp
	default:
		r.Step = volumemove.Marked
		_, err := a.volumes.Local().MarkMoved(ctx, v, m.Volumes[0].Target)
		return err
	}
	return nil
}

func (a *agent) receive(_ context.Context, v *corev1.PersistentVolume, m *volumemove.Move, r *volumemove.Report) error {
	free := a.diskSpace().Free
	r.Bytes, r.Files, r.Step = free.Bytes, free.Files, volumemove.Listening
	r.Images = m.ImageSum()
	storage, duration := a.on.storage.Load(), lastPass
	if storage != nil {
		duration = transferTime
	}
	if !m.BlocksPods() || time.Since(m.Since) < duration {
		return nil
	}
	r.Step = volumemove.Verified
	if verified, err := a.volumes.Local().IsVerified(v); verified || err != nil {
		return err
	}
	path, err := a.volumes.Local().Incoming(v)
	if err != nil {
		return err
	}
	if err := os.Mkdir(path, 0o777); err != nil {
		return err
	}
	if storage != nil {
		if err := (*storage).Copy(volumemove.Place{Node: m.From, Volume: m.Volumes[0].Source}, path); err != nil {
			return err
		}
	}
	if err := a.volumes.Local().MarkVerified(v); err != nil {
		return err
	}
	return a.volumes.Local().Arrive(v)
}
