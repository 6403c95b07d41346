package backupcmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cmd/internal/screen"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/printing"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/volumes"
)

func newVolumesCommand(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	var s3 s3Flags
	var output string
	cmd := &cobra.Command{
		Use:   "volumes [s3://BUCKET/PREFIX] [[NAMESPACE/]CLAIM]",
		Short: "Show the backups of volumes, or the times to which one claim can be restored",
		Long: "Show for each claim whether its data is backed up. Claims that were deleted are listed while they have backups.\n" +
			"With CLAIM it lists that claim's backups, the newest first; -o wide adds their restic repositories.\n" +
			"With a URL it lists the backups there, and needs no cluster.",
		Example: "  sheepctl backup volumes\n  sheepctl backup volumes shop/data\n" +
			"  sheepctl backup volumes s3://backups/prod --s3-endpoint https://s3.example.com --s3-credentials-file keys -o wide",
		Args: cobra.MaximumNArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			reader := clusterVolumes(c)
			switch {
			case len(args) > 0 && backup.IsS3(args[0]):
				access, err := s3.access(args[0])
				if err != nil {
					return err
				}
				reader.S3, args = &access, args[1:]
			case s3.given() || len(args) > 1:
				return errors.New("the --s3 flags, and a second argument, need a first argument of the form s3://BUCKET/PREFIX")
			case len(args) == 0:
				return showVolumes(cmd.Context(), c, streams, output)
			}
			backups, err := reader.Catalog(cmd.Context())
			if err == nil && len(args) > 0 {
				backups, err = backupsOfClaim(c, backups, args[0])
			}
			if err != nil {
				return err
			}
			return printVolumeBackups(streams.Out, output, backups)
		},
	}
	cmd.Flags().StringVarP(&output, "output", "o", "", "Output format: json, yaml, name or wide, or empty for a table")
	s3.flags(cmd)
	return cmd
}

// clusterVolumes returns a reader that asks the running cluster.
func clusterVolumes(c *apiclient.Client) backup.VolumeReader {
	return backup.VolumeReader{Get: c.Stream}
}

// VolumeStatus asks the cluster for the state of its volume backups and restores.
func VolumeStatus(ctx context.Context, c *apiclient.Client) (status volumebackup.Status, err error) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	err = clusterVolumes(c).Get(ctx, volumebackup.PathStatus, func(r io.Reader) error { return json.NewDecoder(r).Decode(&status) })
	return status, err
}

// backupsOfClaim takes a name with a namespace, or one in the kubeconfig's. It fails if there is no backup.
func backupsOfClaim(c *apiclient.Client, all []volumebackup.Backup, ref string) ([]volumebackup.Backup, error) {
	namespace, name, qualified := strings.Cut(ref, "/")
	if !qualified || slices.Contains([]string{"pvc", "persistentvolumeclaim"}, namespace) &&
		!slices.ContainsFunc(all, func(b volumebackup.Backup) bool { return b.Namespace == namespace }) {
		name, namespace = strings.TrimPrefix(ref, namespace+"/"), "default"
		if configured, _, err := c.Flags.ToRawKubeConfigLoader().Namespace(); err == nil { // a URL needs no kubeconfig
			namespace = configured
		}
	}
	backups := slices.DeleteFunc(slices.Clone(all), func(b volumebackup.Backup) bool { return b.Namespace != namespace || b.Claim != name })
	if len(backups) == 0 {
		return nil, fmt.Errorf("claim %s/%s has no backup: see `sheepctl backup volumes`", namespace, name)
	}
	return backups, nil
}

func printVolumeBackups(w io.Writer, output string, backups []volumebackup.Backup) error {
	var names []string
	owners := map[string]string{}
	reused := false // one name has had several claims
	for _, b := range backups {
		name := b.Namespace + "/" + b.Claim
		owners[name] = cmp.Or(owners[name], b.Owner())
		reused = reused || owners[name] != b.Owner()
		names = append(names, b.Snapshot)
	}
	return printing.List(w, output, backups, names, func(w *screen.Columns, wide bool) {
		columns := "CLAIM\tTIME\tAGE\tSIZE\tSNAPSHOT"
		if wide {
			columns += "\tREPOSITORY\tCLUSTER"
		}
		if wide || reused {
			columns += "\tUID"
		}
		w.Printf(columns + "\n")
		for _, b := range backups {
			w.Printf("%s/%s\t%s\t%s\t%s\t%.8s", b.Namespace, b.Claim, b.Time.Format(time.RFC3339), backupAge(time.Now(), b.Time), humanize.IBytes(uint64(b.Bytes)), b.Snapshot)
			if wide {
				w.Printf("\t%s\t%s", b.Repository, b.Cluster)
			}
			if wide || reused {
				w.Printf("\t%s", b.Owner())
			}
			w.Printf("\n")
		}
	})
}

func showVolumes(ctx context.Context, c *apiclient.Client, streams genericiooptions.IOStreams, output string) error {
	status, err := VolumeStatus(ctx, c)
	if err != nil {
		return err
	}
	backups, unlisted := clusterVolumes(c).Catalog(ctx)
	rows := volumeRows(status, backups)
	var names []string
	for _, row := range rows {
		names = append(names, row.claim)
	}
	err = printing.List(streams.Out, output, status, slices.Compact(names), func(w *screen.Columns, _ bool) {
		w.Printf("CLAIM\tNODE\tBACKUPS\tNEWEST\tSIZE\tSTATE\n")
		for _, row := range rows {
			saved := []string{"0", "none", "-"}
			if unlisted != nil {
				saved = []string{"?", "?", "?"}
			} else if len(row.backups) > 0 {
				b := row.backups[0]
				saved = []string{fmt.Sprint(len(row.backups)), backupAge(time.Now(), b.Time), humanize.IBytes(uint64(b.Bytes))}
			}
			w.Row(row.claim, row.node, saved[0], saved[1], saved[2], row.state)
		}
	})
	if !status.Enabled {
		fmt.Fprintln(streams.ErrOut, "Volume backups are off: turn them on with `sheepctl backup schedule --volumes`.")
	}
	printVolumeProblems(streams.ErrOut, status)
	return errors.Join(err, unlisted)
}

// volumeRow is one claim, present or deleted, with its own backups.
type volumeRow struct {
	claim, node, state string
	backups            []volumebackup.Backup
}

// volumeRows puts a claim before the earlier ones of its name.
func volumeRows(status volumebackup.Status, backups []volumebackup.Backup) (rows []*volumeRow) {
	type identity struct{ claim, owner string }
	known := map[identity]*volumeRow{}
	for _, c := range status.Claims {
		row := &volumeRow{claim: c.Namespace + "/" + c.Name, node: c.Node, state: volumeState(status, c)}
		known[identity{row.claim, string(c.UID)}] = row
		rows = append(rows, row)
	}
	for _, r := range status.Restores {
		if r.Done {
			continue
		}
		name := r.Target().String()
		i := slices.IndexFunc(rows, func(row *volumeRow) bool { return row.claim == name })
		if i < 0 {
			i = len(rows)
			rows = append(rows, &volumeRow{claim: name, node: r.Node})
		}
		rows[i].state = "restoring" + volumes.DescribeProgress(r.Progress)
	}
	for _, b := range backups {
		id := identity{b.Namespace + "/" + b.Claim, b.Owner()}
		row := known[id]
		if row == nil {
			row = &volumeRow{claim: id.claim, node: "<none>", state: "no bound claim with UID " + id.owner}
			known[id] = row
			rows = append(rows, row)
		}
		row.backups = append(row.backups, b)
	}
	slices.SortStableFunc(rows, func(a, b *volumeRow) int { return cmp.Compare(a.claim, b.claim) })
	return rows
}

func volumeState(status volumebackup.Status, c volumebackup.Claim) string {
	switch {
	case c.HoldsTarget:
		return "left out: it holds the target"
	case c.OptedOut:
		return "opted out"
	case c.Unsupported:
		return "not a local volume"
	case !status.Enabled:
		return "off"
	case status.Paused:
		return "paused until confirm-restore"
	case c.Running:
		return "running" + volumes.DescribeProgress(c.Progress)
	case c.Error != "":
		return "failing"
	case c.Overdue:
		return "overdue"
	case c.RestoreError != "":
		return "trial restore failed"
	case c.Shrinkage() != "":
		return "shrunk"
	case c.Apart != "":
		return "saved apart"
	case c.Newest.IsZero():
		return "pending"
	}
	return "ok"
}

func printVolumeProblems(w io.Writer, status volumebackup.Status) {
	noted := map[string]bool{"": true}
	for _, c := range status.Claims {
		if c.Error != "" {
			fmt.Fprintf(w, "Warning: the backup of claim %s/%s failed: %s\n", c.Namespace, c.Name, c.Error)
		}
		if text := c.Shrinkage(); text != "" {
			fmt.Fprintf(w, "Warning: claim %s/%s: %s\n", c.Namespace, c.Name, text)
		}
		if c.RestoreError != "" {
			fmt.Fprintf(w, "Warning: the trial restore of claim %s/%s failed: %s\n", c.Namespace, c.Name, c.RestoreError)
		}
		if c.Damage != "" {
			fmt.Fprintf(w, "Warning: claim %s/%s: %s, so their restore may fail\n", c.Namespace, c.Name, c.Damage)
		}
		if c.Warning != "" {
			fmt.Fprintf(w, "Warning: claim %s/%s: %s\n", c.Namespace, c.Name, c.Warning)
		}
		if !noted[c.Set] {
			noted[c.Set] = true
			fmt.Fprintf(w, "Warning: the members of %s were saved apart, not at one instant: %s\n", c.Set, c.Apart)
		}
		if !noted[c.Note] {
			noted[c.Note] = true
			fmt.Fprintln(w, "Note:", c.Note)
		}
	}
	for _, r := range status.Restores {
		if r.Error != "" {
			fmt.Fprintf(w, "Warning: the restore into claim %s waits: %s\n", r.Target(), r.Error)
		}
	}
}

// awaitVolumes waits for the volume backups that a change of the schedule has caused, and says how
// they went. They take as long as their data needs; the servers end one whose node falls silent.
func awaitVolumes(ctx context.Context, c *apiclient.Client, out, progress io.Writer, report *backup.Report) error {
	if !report.Schedule.Volumes || report.Schedule.Interval == 0 {
		return nil
	}
	status, err := volumes.AwaitBackups(ctx, volumes.WatchStatus(c.Stream), progress, func(status volumebackup.Status) (waitingFor string, err error) {
		pending := slices.DeleteFunc(slices.Clone(status.Claims), func(c volumebackup.Claim) bool { return !c.Pending })
		if len(pending) == 0 {
			return "", nil
		}
		next := pending[max(0, slices.IndexFunc(pending, func(c volumebackup.Claim) bool { return c.Running }))]
		return fmt.Sprintf("volumes left: %d; claim %s/%s%s", len(pending), next.Namespace, next.Name, volumes.DescribeProgress(next.Progress)), nil
	})
	if err != nil {
		return fmt.Errorf("the nodes are backing up their volumes, and `sheepctl backup volumes` shows their state: %w", err)
	}
	var failed []string
	for _, claim := range status.Claims {
		switch name := claim.Namespace + "/" + claim.Name; {
		case claim.Error != "":
			failed = append(failed, name)
		case claim.Unsupported && !claim.OptedOut:
			fmt.Fprintf(progress, "Warning: claim %s is in no backup, because its volume is not a local one\n", name)
		case !claim.OptedOut && !claim.Newest.IsZero() && !status.Paused:
			fmt.Fprintf(out, "saved claim %s (%s)\n", name, humanize.IBytes(uint64(claim.Bytes)))
		}
	}
	printVolumeProblems(progress, status)
	if len(failed) > 0 {
		return errors.New("no backup was saved of claim " + strings.Join(failed, ", "))
	}
	return nil
}
