package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cmd/internal/screen"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
)

func newVerifyCommand(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	var source Source
	var volumes bool
	cmd := &cobra.Command{
		Use:   "verify [BACKUP]",
		Short: "Restore a backup into a scratch server, and compare it with the cluster",
		Long: "Restore a backup into a temporary directory on this machine, start a scratch server on it, and compare every\n" +
			"object. That server has no network and runs no controllers, so nothing else notices it. If the cluster\n" +
			"responds, the command also shows what a restore would undo. The exit code is 1 if the backup cannot be\n" +
			"restored, or lacks something that the cluster had at its time.\n" +
			"If the schedule includes volumes, it also downloads and checks the newest backup of each claim, and the imported images.\n" +
			"It fails if a claim's node has failed the trial restore that follows each backup.\n" +
			"The last line names the data that the backup lacks, such as that of a claim without volume backups.\n" +
			"Without BACKUP it takes the newest one in the schedule's target, or else on the servers." + backupRefHelp,
		Example: "  sheepctl backup verify\n  sheepctl backup verify cluster.backup --passphrase-file pass",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			f, err := source.Fetch(cmd.Context(), c, streams, append(args, newestBackup)[0])
			if err != nil {
				return err
			}
			defer f.Remove()
			ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM) // the scratch directory holds keys
			defer stop()
			return verifyBackup(ctx, c, streams, f, volumes)
		},
	}
	source.AddFlags(cmd)
	cmd.Flags().BoolVar(&volumes, "volumes", true, "Read the data of the volumes too")
	return cmd
}

func verifyBackup(ctx context.Context, c *apiclient.Client, streams genericiooptions.IOStreams, f *Fetched, volumes bool) error {
	h := f.header
	screen.Printf(streams.Out, "Backup:    %s\nSaved:     %s, at revision %d of cluster %s\n", f.Origin, h.Created.Format(time.RFC3339), h.Revision, h.ClusterID)
	b, err := f.open()
	if err != nil {
		return err
	}
	differences, notCompared := compareBackup(ctx, c, streams.ErrOut, b)
	if errors.Is(notCompared, backup.ErrIncomplete) {
		return notCompared
	}
	v, err := newVolumeVerifier(streams, f, b) // before the store is used up
	if err != nil {
		return err
	}
	lacks, err := gapsIn(b.Store.View(), v.claims)
	if err != nil {
		return err
	}
	var running volumebackup.Status
	if notCompared == nil {
		if running, err = VolumeStatus(ctx, c); err != nil {
			return fmt.Errorf("ask for the cluster's claims: %w", err)
		}
		lacks.addLater(v.claims, running)
	}
	var unreachable error
	if volumes && v.claims.Enabled {
		unreachable = v.open(ctx, c, f, b, notCompared)
		if err := b.IdentifyVolumeBackups(v.backups); err != nil {
			return err
		}
		v.updateTrials(running)
	}
	fmt.Fprintln(streams.ErrOut, "restoring into a scratch server")
	objects, err := b.Verify(ctx)
	if err != nil {
		return fmt.Errorf("the backup was not verified: %w", err)
	}
	fmt.Fprintf(streams.Out, "Restored:  a scratch server accepts writes and holds all %d objects\n", objects)
	if notCompared != nil {
		screen.Printf(streams.Out, "Cluster:   not compared: %v\n", notCompared)
	} else if err := printDifferences(streams.Out, differences); err != nil {
		return err
	}
	switch promised := len(v.promised()) > 0; {
	case promised && !volumes:
		fmt.Fprintln(streams.Out, "Volumes:   not verified")
		lacks.unverified = v.promised()
	case unreachable != nil && (promised || !errors.Is(unreachable, notCompared)):
		return fmt.Errorf("the volumes were not verified: %w; name the backup by its s3:// URL with --s3-endpoint, "+
			"or give --volumes=false", unreachable)
	default:
		err := v.verify(ctx)
		if missing := lacks.missing(); err != nil && missing != "" {
			return fmt.Errorf("%w. The backup also lacks %s", err, input.OneLine(missing))
		}
		if err != nil {
			return err
		}
	}
	if v.claims.Enabled && volumes && unreachable == nil {
		if err := v.verifyImages(ctx); err != nil {
			return err
		}
	}
	_, err = screen.Printf(streams.Out, "%s\n", lacks.verdict())
	return err
}

func compareBackup(ctx context.Context, c *apiclient.Client, progress io.Writer, b *backup.Backup) (differences []backup.Difference, err error) {
	if !c.Configured() {
		return nil, errors.New("there is no kubeconfig")
	}
	fmt.Fprintln(progress, "comparing with the cluster")
	// This small request fails soon if the cluster is lost.
	report, err := fetchReport(ctx, c, false)
	if err != nil {
		return nil, err
	}
	if report.ClusterID != b.Header.ClusterID {
		return nil, fmt.Errorf("the kubeconfig names another cluster, %s", report.ClusterID)
	}
	err = c.Stream(ctx, backup.Path+"?"+backup.QueryCompare, func(r io.Reader) (err error) {
		differences, err = b.Compare(r)
		return err
	})
	return differences, err
}

func printDifferences(w io.Writer, differences []backup.Difference) error {
	var sum backup.Difference
	var rows []backup.Difference
	for _, d := range differences {
		sum.Unchanged, sum.Changed, sum.Created, sum.Deleted = sum.Unchanged+d.Unchanged, sum.Changed+d.Changed, sum.Created+d.Created, sum.Deleted+d.Deleted
		if d.Changed+d.Created+d.Deleted > 0 {
			rows = append(rows, d)
		}
	}
	t := screen.NewColumns(w, 3)
	t.Printf("Cluster:   %d objects are identical; since the backup, %d were changed, %d created and %d deleted\n", sum.Unchanged, sum.Changed, sum.Created, sum.Deleted)
	if len(rows) > 0 {
		t.Row("  RESOURCE", "CHANGED", "CREATED", "DELETED")
	}
	for _, d := range rows {
		t.Printf("  %s\t%d\t%d\t%d\n", d.Resource, d.Changed, d.Created, d.Deleted)
	}
	return t.Flush()
}
