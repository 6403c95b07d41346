package backupcmd

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path"
	"strings"
	"time"

	"golang.org/x/term"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cluster/health/history"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/description"
)

// savedTimeout limits the report that the passphrase was saved. Saving it needs no quorum, and the report does.
const savedTimeout = 5 * time.Second

// apply completes a change from the present schedule, makes it, and waits for the first backups.
func (s *scheduleFlags) apply(ctx context.Context, c *apiclient.Client, streams genericiooptions.IOStreams, change backup.Change) (*backup.Report, error) {
	before, err := fetchReport(ctx, c, false)
	if err != nil {
		return nil, err
	}
	if change.Volumes == nil && isNewTarget(before.Schedule, change) {
		change.Volumes = new(*change.Target != "")
	}
	replaces, err := replacesPassphrase(ctx, c, before.Schedule, change)
	if err != nil {
		return nil, err
	}
	if !replaces {
		return changeSchedule(ctx, c, streams.ErrOut, change)
	}
	if err := s.confirmPassphrase(streams); err != nil {
		return nil, err
	}
	info, err := sendChange(ctx, c, streams.ErrOut, change)
	status := rpc.ResponseStatus(err)
	refused := status != 0 && status < http.StatusInternalServerError
	if !refused {
		recordPassphrase(ctx, c, streams.ErrOut, err)
	}
	if err != nil {
		return nil, err
	}
	fmt.Fprintln(streams.ErrOut, "The passphrase has changed. `sheepctl backup passphrase FILE` saves a file that opens the earlier backups too.")
	return awaitBackups(ctx, c, streams.ErrOut, info)
}

// isNewTarget reports whether a change names another place than the schedule has. That may be none.
func isNewTarget(schedule backup.ScheduleInfo, change backup.Change) bool {
	if change.Target == nil {
		return false
	}
	if path.Clean(*change.Target) != path.Clean(schedule.Target) {
		return true
	}
	host := func(endpoint string) string { return strings.TrimRight(strings.TrimPrefix(endpoint, "https://"), "/") }
	return change.S3 != nil && host(change.S3.Endpoint) != host(schedule.Endpoint)
}

func replacesPassphrase(ctx context.Context, c *apiclient.Client, schedule backup.ScheduleInfo, change backup.Change) (bool, error) {
	if change.Passphrase == "" {
		return false, nil
	}
	present, err := fetchPassphrase(ctx, c)
	if rpc.ResponseStatus(err) == http.StatusConflict && schedule.Revision == 0 {
		return false, nil // the cluster has none yet
	}
	if err != nil {
		return false, fmt.Errorf("compare --passphrase-file with the cluster's passphrase: %w", err)
	}
	return string(present.Secret) != change.Passphrase, nil
}

// confirmPassphrase fails unless the user wants another passphrase.
func (s *scheduleFlags) confirmPassphrase(streams genericiooptions.IOStreams) error {
	if s.yes {
		return nil
	}
	effect := s.passphraseFile + " has another passphrase than the cluster, so a copy of the present one would open no later backup"
	if !term.IsTerminal(int(os.Stdin.Fd())) {
		return fmt.Errorf("the backup schedule is unchanged: %s. To keep the passphrase, leave out --passphrase-file; to change it, add --yes", effect)
	}
	fmt.Fprintf(streams.ErrOut, "%s.\nChange the passphrase? [y/N] ", effect)
	line, _ := bufio.NewReader(streams.In).ReadString('\n') // no line is no consent
	if word := strings.ToLower(strings.TrimSpace(line)); word != "y" && word != "yes" {
		return errors.New("the backup schedule is unchanged. To keep the passphrase, leave out --passphrase-file")
	}
	return nil
}

// recordPassphrase adds a change of the passphrase to the history. After a failure, its outcome is unknown.
func recordPassphrase(ctx context.Context, c *apiclient.Client, warnings io.Writer, failure error) {
	cluster, err := c.Cluster()
	if err != nil {
		fmt.Fprintf(warnings, "Warning: `sheepctl history` lacks this change of the passphrase: %v\n", err)
		return
	}
	outcome := "has changed"
	if failure != nil {
		outcome = "may have changed"
	}
	cluster.Record(ctx, history.Note{
		ID: rand.Text(), Kind: history.Command, Failed: failure != nil,
		Message: "sheepctl backup schedule " + outcome + " the passphrase of the backups", Detail: "from " + description.Author(),
	}, warnings)
}

// reportSaved tells the cluster that its passphrase exists outside the servers, which a first target needs.
func reportSaved(ctx context.Context, c *apiclient.Client, warnings io.Writer) {
	ctx, cancel := context.WithTimeout(ctx, savedTimeout)
	defer cancel()
	err := c.Call(ctx, http.MethodPost, backup.PathPassphraseSaved, nil, &struct{}{})
	if err != nil {
		fmt.Fprintf(warnings, "Note: the cluster has not recorded that the passphrase is saved, so a first --to needs --passphrase-file: %v\n", err)
	}
}
