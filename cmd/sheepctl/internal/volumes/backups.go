package volumes

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/dustin/go-humanize"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/shepherd-project/shepherd/api/volumebackup"
)

// backupProgressEvery is the time between two lines about a backup or a restore.
const backupProgressEvery = 5 * time.Second

// PollBackups asks for the status until check waits for nothing, or fails. It outlasts an election.
func PollBackups(
	ctx context.Context, ask func(context.Context) (volumebackup.Status, error), progress io.Writer,
	check func(volumebackup.Status) (waitingFor string, err error),
) (volumebackup.Status, error) {
	var status volumebackup.Status
	said, heard := time.Now(), time.Now()
	err := wait.PollUntilContextCancel(ctx, 500*time.Millisecond, true, func(ctx context.Context) (_ bool, err error) {
		status, err = ask(ctx)
		if err != nil && (time.Since(heard) > time.Minute || ctx.Err() != nil) {
			return false, err
		}
		if err != nil {
			return false, nil
		}
		heard = time.Now()
		waitingFor, err := check(status)
		if waitingFor == "" || err != nil {
			return true, err
		}
		if time.Since(said) >= backupProgressEvery {
			said = time.Now()
			fmt.Fprintln(progress, waitingFor)
		}
		return false, nil
	})
	return status, err
}

// DescribeProgress returns the end of a line about a backup or a restore, or "".
func DescribeProgress(p volumebackup.Progress) (text string) {
	if p.Step != "" {
		text = ": " + p.Step
	}
	if p.Total > 0 {
		text += fmt.Sprintf(", %s of %s", humanize.IBytes(uint64(p.Bytes)), humanize.IBytes(uint64(p.Total)))
	}
	return text
}
