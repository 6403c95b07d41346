package restore

import (
	"context"
	"net/http"
	"time"

	"github.com/shepherd-project/shepherd/cluster/backup"
)

// planSource decides from where the servers will read volumes and images.
func (t *restore) planSource(ctx context.Context) {
	if t.S3 == nil {
		return
	}
	var err error
	t.retarget, err = t.backup.SetOrigin(ctx, *t.S3)
	if err != nil {
		t.Cost("volumes and images may not be restored: %v", err)
	} else if t.retarget != nil && !t.Rehearse {
		t.Say("the backup schedule gets the target %s at %s, with the given key. Volumes and images are read from "+
			"there, and new backups go there once the restore is confirmed. If that is a mirror, or the key cannot "+
			"write, run `sheepctl backup schedule --to` before you confirm", t.S3.URL, t.S3.Endpoint)
	}
}

// useSource goes through the API, so that a restore which failed for its key can be continued with another.
// The servers may not reach what this machine does. Their own target may then still work, and if it does not,
// each volume that needs it fails the restore.
func (t *restore) useSource(ctx context.Context) error {
	if t.retarget == nil {
		return nil
	}
	err := t.Await(ctx, min(t.Timeout, 30*time.Second), 1, func() error {
		return t.First().Request(ctx, http.MethodPost, backup.PathSchedule, t.retarget, nil)
	})
	if err != nil {
		t.Say("warning: the servers cannot use %s, so they keep the target and the key of the backup: %v", t.S3.URL, err)
	}
	return ctx.Err()
}
