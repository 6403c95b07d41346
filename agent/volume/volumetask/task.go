package volumetask

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/upstream/apiclient"
	"github.com/shepherd-project/shepherd/agent/volume/restic"
	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
)

// task is one run of a task.
type task struct {
	*Runner
	volumebackup.Task
	restic restic.Program
	result volumebackup.Report
	cut    *cut // nil unless it copies members of a set
	// dumpAllowance is how many more bytes of dumps may cost kept data.
	dumpAllowance int64

	mu       sync.Mutex
	progress volumebackup.Progress
}

func (t *task) setProgress(step string, done, total int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.progress = volumebackup.Progress{Step: step, Bytes: done, Total: total}
}

func (t *task) progressReport() volumebackup.Report {
	t.mu.Lock()
	defer t.mu.Unlock()
	return volumebackup.Report{Task: t.ID, Progress: t.progress}
}

// run does the work, and reports until a server has taken the result.
func (t *task) run(ctx context.Context) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	start := time.Now()
	t.setProgress("waiting", 0, 0)
	if errors.Is(t.send(ctx, t.progressReport()), errOver) {
		return // a server that lags has listed it, and no pod is paused for that
	}
	done := make(chan struct{})
	err := errors.New("the agent has failed; see its log") // stays after a panic
	go func() {
		defer close(done)
		loop.Guard(t.logger, "volume task", func() { err = t.work(ctx) })
	}()
	for working := true; working; {
		select {
		case <-done:
			working = false
		case <-time.After(volumebackup.ReportInterval):
			if errors.Is(t.send(ctx, t.progressReport()), errOver) {
				cancel(errOver)
			}
		}
	}
	logger := t.logger.With("kind", t.Kind, "claims", t.claims(), "duration", time.Since(start).Round(time.Millisecond))
	t.result.Task, t.result.Done, t.result.Restic = t.ID, true, t.restic.Version
	switch {
	case ctx.Err() != nil: // it has not failed, and begins again if it is still listed
		logger.Info("volume task stopped", "cause", context.Cause(ctx))
	case err != nil:
		t.result.Snapshots, t.result.NoRestic = nil, errors.Is(err, restic.ErrUnavailable)
		t.result.Error = input.ErrorLine(err)
		logger.Warn("volume task failed", "error", t.result.Error)
	default:
		logger.Info("volume task done", "pause", t.result.Pause, "restic", t.restic.Version)
	}
	for retry := (loop.Backoff{Base: 200 * time.Millisecond, Limit: 5 * time.Second}); ctx.Err() == nil; loop.Sleep(ctx, retry.Next()) {
		err := t.send(ctx, t.result)
		if err == nil || errors.Is(err, errOver) || ctx.Err() != nil { // the watch can tell of the end before the response does
			return
		}
		logger.Log(retry.Level(), "cannot report the result of a volume task, retrying", "error", err)
	}
}

func (t *task) claims() (names []string) {
	for _, v := range t.Volumes {
		names = append(names, v.Namespace+"/"+v.Claim)
	}
	return names
}

func (t *task) work(ctx context.Context) (err error) {
	slot := t.slots[t.Kind]
	if slot == nil || len(t.Volumes) == 0 {
		return fmt.Errorf("this agent cannot run a task of kind %q with %d volumes: upgrade it", t.Kind, len(t.Volumes))
	}
	select {
	case slot <- struct{}{}:
		defer func() { <-slot }()
	case <-ctx.Done():
		return ctx.Err()
	}
	t.restic, err = restic.Find(ctx)
	if err != nil {
		return err
	}
	if t.Kind == volumebackup.KindFill {
		return explainFill(t.disk.guard(ctx, t.fill), t.cfg.LocalDir)
	}
	return explainBackup(t.backupWithSpace(ctx), t.cfg.LocalDir)
}

// meet reports a position in a cut.
func (t *task) meet(ctx context.Context, at volumebackup.Position) (m volumebackup.Meeting, err error) {
	t.setProgress("waiting for the other members", 0, 0)
	report := t.progressReport()
	report.Position = &at
	err = apiclient.Call(ctx, t.cfg.Relay, http.MethodPost, volumebackup.PathTasks, report, &m)
	return m, err
}

// send returns errOver if the task has ended.
func (t *task) send(ctx context.Context, report volumebackup.Report) error {
	ctx, cancel := context.WithTimeout(ctx, apiclient.Timeout)
	defer cancel()
	err := apiclient.Call(ctx, t.cfg.Relay, http.MethodPost, volumebackup.PathTasks, report, nil) // a server may need the storage for it
	if rpc.ResponseStatus(err) == http.StatusGone {
		return errOver
	}
	return err
}
