package main

import (
	"context"
	"errors"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/api/backoff"
	"github.com/shepherd-project/shepherd/api/datadir"
)

// dataDirPoll is how often a paused agent looks for its data directory.
const dataDirPoll = 250 * time.Millisecond

func lostDataDir(err error) bool {
	return errors.Is(err, datadir.ErrDisplaced) || errors.Is(err, datadir.ErrDeleted)
}

// awaitDataDir returns when the agent's directory is at its path. The process must not exit
// meanwhile: its successor would not know which directory is the right one.
func awaitDataDir(ctx context.Context, dir *datadir.Dir, logger hclog.Logger) error {
	var logged time.Time
	for cause := dir.Check(); cause != nil; cause = dir.Check() {
		if time.Since(logged) >= rejoinReminder {
			logged = time.Now()
			logger.Error("the agent is paused until its data directory is back; its pods keep running. Mount or move the original back, "+
				"or restart the agent if that is lost", "reason", cause)
		}
		if !backoff.Sleep(ctx, dataDirPoll) {
			return ctx.Err()
		}
	}
	return nil
}
