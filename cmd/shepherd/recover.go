package main

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/cluster/backup"
)

// recoverServer lets this machine's stopped server go on without the others.
func recoverServer(ctx context.Context, s *settings, logger hclog.Logger, stdout io.Writer) error {
	r, err := backup.Recover(ctx, backup.RecoverConfig{
		DataDir: s.DataDir, Store: s.store, Now: time.Now(), AcceptDifference: s.acceptDifference, Logger: logger,
		AcceptLoss: s.acceptLoss, OnLoss: func(loss backup.Loss) error { return printLoss(stdout, loss) },
	})
	if err != nil {
		return err
	}
	if r.Aside != "" {
		if _, err := fmt.Fprintf(stdout, "The damaged files are in %s. Delete them when you have checked the state.\n", r.Aside); err != nil {
			return err
		}
	}
	var left []string
	for _, o := range r.Left {
		left = append(left, fmt.Sprintf("%s (%s)", o.Name, o.Address))
	}
	if len(left) == 0 {
		left = []string{"none"}
	}
	newest := "none"
	if !r.Newest.IsZero() {
		newest = r.Newest.Format(time.RFC3339Nano)
	}
	_, err = fmt.Fprintf(stdout, "Recovered server %[1]s in %[2]s: it is now the only member of its cluster.\n  last entry: index %[3]d, term %[4]d; newest write: %[5]s\n  kept: everything up to that entry, also writes that were never acknowledged\n  may be lost: writes acknowledged after it by the others without this server\n  left behind: %[6]s\n  restore epoch %[7]d, revision %[8]d\nNext: start this server first, as usual. Only then start the surviving servers, with their data directories\nunchanged: they archive their old Raft logs under superseded in the data directory, and join again. Started before\nthis one, they may form a quorum and cause a split brain. After you have checked the state, run\n`sheepctl cluster confirm-restore`: until then agents kill no pod that the cluster does not know,\nno certificates are ordered, and backups to S3, a shared directory or --backup-dir are paused. Do not confirm a copy of a cluster that still runs.\n", r.Server.Name, s.DataDir, r.Index, r.Term, newest, strings.Join(left, ", "), r.Epoch, r.Revision)
	return err
}

// printLoss says what a recovery is about to give up.
func printLoss(stdout io.Writer, loss backup.Loss) error {
	var text strings.Builder
	for _, d := range loss.Damage {
		fmt.Fprintf(&text, "%v\n", d)
	}
	fmt.Fprintf(&text, "  keeping: the log up to entry %d\n  giving up: %s\n", loss.Kept.Index, loss.Kept.Loss())
	_, err := io.WriteString(stdout, text.String())
	return err
}
