package backupcmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/shepherd-project/shepherd/api/base/atomicfile"
	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cmd/internal/screen"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/printing"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/usage"
)

// backupWait is how long commands wait for the backups that they cause.
const backupWait = 10 * time.Minute

// scheduleFlags are the flags of `backup schedule` that change something.
type scheduleFlags struct {
	interval       time.Duration
	keep           string
	to             string
	passphraseFile string
	volumes, yes   bool
	s3             s3Flags
}

func newScheduleCommand(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	var s scheduleFlags
	var output string
	cmd := &cobra.Command{
		Use:   "schedule",
		Short: "Show or change when and where the cluster backs itself up",
		Long: "Show or change the cluster's backup schedule, which all servers follow, also new ones. Each server keeps\n" +
			"encrypted backups in its data directory. With --to, the leader also writes them to S3 or to a directory.\n" +
			"A new target also gets the data of local volumes and the imported images, unless you give --volumes=false.\n" +
			"Before the first target, save the passphrase with \"sheepctl backup passphrase\". The command asks before it changes that.\n" +
			"Flags that you leave out keep their values. A new target is tested before anything changes. After a\n" +
			"change the command waits for the first backups, and its exit code is 1 if one of them fails.",
		Example: "  sheepctl backup schedule\n  sheepctl backup schedule --interval 1h --keep 48,14d,12w\n" +
			"  sheepctl backup schedule --to s3://backups/prod --s3-endpoint https://s3.example.com --s3-credentials-file keys",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := printing.CheckTextOrJSON(output); err != nil {
				return err
			}
			change, err := s.change(cmd, streams)
			if err != nil {
				return err
			}
			var report *backup.Report
			var failure error
			if change == (backup.Change{}) {
				report, err = fetchReport(cmd.Context(), c, false)
			} else if report, err = s.apply(cmd.Context(), c, streams, change); err == nil {
				failure = errors.Join(backupFailure(report), awaitVolumes(cmd.Context(), c, streams.ErrOut, streams.ErrOut, report))
				if failure != nil {
					failure = fmt.Errorf("the schedule was changed, but %w", failure)
				}
			}
			if err != nil {
				return err
			}
			if output == "json" {
				return errors.Join(printing.JSON(streams.Out, report), failure)
			}
			return errors.Join(printSchedule(streams.Out, report), failure)
		},
	}
	f := cmd.Flags()
	f.DurationVar(&s.interval, "interval", 0, "Time between two backups, such as 6h or 1d; 0 turns the schedule off and leaves the backups")
	f.StringVar(&s.keep, "keep", "", "Backups to keep in each place and of each claim: 48,14d,12w keeps the newest 48, and the newest of 14 days and of 12 weeks")
	f.StringVar(&s.to, "to", "", "Target in addition to the servers' disks: s3://BUCKET/PREFIX, a directory that all servers have mounted, or none")
	f.StringVar(&s.passphraseFile, "passphrase-file", "", "File with the passphrase for new backups (default: keep the passphrase)")
	f.BoolVarP(&s.yes, "yes", "y", false, "Change the passphrase without asking")
	f.BoolVar(&s.volumes, "volumes", false, "Also back up the data of local volumes, and imported images, to the target (default: true for a new target); nodes and servers need restic")
	f.StringVarP(&output, "output", "o", "", "Output format: json, or empty for text")
	s.s3.flags(cmd)
	return cmd
}

func (s *scheduleFlags) change(cmd *cobra.Command, streams genericiooptions.IOStreams) (change backup.Change, err error) {
	given := cmd.Flags().Changed
	for _, name := range []string{"keep", "to", "passphrase-file", "s3-endpoint", "s3-region", "s3-credentials-file", "s3-ca-file"} {
		if given(name) && cmd.Flags().Lookup(name).Value.String() == "" {
			return change, fmt.Errorf("--%s is empty: give a value, or leave it out", name)
		}
	}
	if given("interval") {
		change.Interval = &s.interval
	}
	if given("keep") {
		keep, err := backup.ParseKeep(s.keep)
		if err != nil {
			return change, err
		}
		change.Keep, change.KeepDays, change.KeepWeeks = &keep.Newest, keep.Days, keep.Weeks
	}
	if given("volumes") {
		change.Volumes = &s.volumes
	}
	if s.to == "none" {
		change.Target = new("")
	} else if s.to != "" {
		change.Target = &s.to
	}
	if s.passphraseFile != "" {
		secret, err := (&PassphraseFlags{File: s.passphraseFile}).Read(streams, false)
		if err != nil {
			return change, err
		}
		if change.Passphrase = string(secret); strings.ToValidUTF8(change.Passphrase, "") != change.Passphrase { // JSON would alter it
			return change, errors.New("the passphrase of a schedule must be one line of text")
		}
	}
	var access backup.S3
	switch {
	case backup.IsS3(s.to):
		access, err = s.s3.access(s.to)
	case s.s3.given():
		access, err = s.s3.read()
	default:
		return change, nil
	}
	if change.S3 = &access; err == nil && access.SessionToken != "" {
		err = errors.New("these S3 keys have a session token, so they expire: give permanent keys")
	}
	return change, err
}

// changeSchedule waits for the backups that a change causes.
func changeSchedule(ctx context.Context, c *apiclient.Client, progress io.Writer, change backup.Change) (*backup.Report, error) {
	info, err := sendChange(ctx, c, progress, change)
	if err != nil {
		return nil, err
	}
	return awaitBackups(ctx, c, progress, info)
}

func sendChange(ctx context.Context, c *apiclient.Client, progress io.Writer, change backup.Change) (info backup.ScheduleInfo, err error) {
	if change.S3 != nil || change.Target != nil && *change.Target != "" {
		fmt.Fprintln(progress, "testing the target")
	}
	err = c.Call(ctx, http.MethodPost, backup.PathSchedule, change, &info)
	return info, err
}

// awaitBackups waits until each place has saved a backup of the schedule, or has failed.
func awaitBackups(ctx context.Context, c *apiclient.Client, progress io.Writer, info backup.ScheduleInfo) (*backup.Report, error) {
	start := time.Now()
	said := start
	var report *backup.Report
	err := wait.PollUntilContextCancel(ctx, 200*time.Millisecond, true, func(ctx context.Context) (_ bool, err error) {
		if report, err = fetchReport(ctx, c, false); err != nil {
			return false, err
		}
		if report.Schedule.Revision >= info.Revision && !report.Pending {
			return true, nil
		}
		if time.Since(start) > backupWait {
			return false, fmt.Errorf("they are not complete after %v", backupWait)
		}
		if time.Since(said) >= progressEvery {
			said = time.Now()
			fmt.Fprintf(progress, "waiting for the backups (%v)\n", time.Since(start).Round(time.Second))
		}
		return false, nil
	})
	if err != nil {
		return nil, fmt.Errorf("the servers are making the backups, and `sheepctl backup schedule` shows their state: %w", err)
	}
	return report, nil
}

// backupFailure names the targets of the cluster's schedule that fail.
func backupFailure(r *backup.Report) error {
	var failed []string
	for _, t := range r.Targets {
		if t.Error != "" && t.Kind != backup.KindFlags {
			failed = append(failed, t.Location)
		}
	}
	if len(failed) == 0 {
		return nil
	}
	return errors.New("no backup was saved on " + strings.Join(failed, ", "))
}

func printSchedule(w io.Writer, r *backup.Report) error {
	s, t := r.Schedule, screen.NewColumns(w, 2)
	if s.Interval == 0 {
		t.Printf("Schedule:\toff; turn it on with --interval 6h\n")
	} else {
		t.Printf("Schedule:\t%s\n", s)
	}
	switch {
	case s.Endpoint != "":
		t.Printf("Target:\t%s at %s\n", s.Target, s.Endpoint)
	case s.Target != "":
		t.Printf("Target:\t%s\n", s.Target)
	case s.Interval > 0:
		t.Printf("Target:\tnone, so the backups are only on the servers; add one with --to\n")
	}
	if s.Volumes {
		t.Printf("Volumes:\tincluded, with imported images; see `sheepctl backup volumes`\n")
	} else if s.Target != "" {
		t.Printf("Volumes:\tnot included; add them with --volumes\n")
	}
	if len(r.Targets) > 0 {
		t.Printf("\nLOCATION\tNEWEST\tSTATE\n")
	}
	for _, target := range r.Targets {
		newest, state := "none", "ok"
		if !target.Newest.IsZero() {
			newest = backupAge(r.Now, target.Newest)
		}
		switch {
		case target.Error != "":
			state = "failing"
		case target.Overdue:
			state = "overdue"
		case target.Newest.IsZero():
			state = "pending"
		}
		t.Printf("%s\t%s\t%s\n", target.Location, newest, state)
	}
	if err := t.Flush(); err != nil {
		return err
	}
	for _, target := range r.Targets {
		if target.Note != "" {
			screen.Printf(w, "Note: %s: %s\n", target.Location, target.Note)
		}
	}
	PrintProblems(w, backupProblems(r))
	return nil
}

func backupAge(now, made time.Time) string { return duration.HumanDuration(max(0, now.Sub(made))) }

// backupProblems counts a server that does not respond among them.
func backupProblems(r *backup.Report) []backup.Problem {
	problems := r.Problems
	for _, name := range r.Silent {
		problems = append(problems, backup.Problem{Message: "server " + name + " does not respond, so its backups are unknown", Remedy: "see `sheepctl cluster status`"})
	}
	return problems
}

// PrintProblems prints each problem of the backups as a warning with its remedy.
func PrintProblems(w io.Writer, problems []backup.Problem) {
	for _, p := range problems {
		fmt.Fprintf(w, "Warning: %s\n  Remedy: %s\n", p.Message, p.Remedy)
	}
}

func newPassphraseCommand(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	return &cobra.Command{
		Use:   "passphrase FILE",
		Short: "Save the passphrase of the scheduled backups into a new file",
		Long: "Save the passphrase of the scheduled backups into a new file, or print it if FILE is -. Keep it where it\n" +
			"outlives the servers: nothing else opens the backups. The file also opens backups with earlier passphrases.",
		Example: "  sheepctl backup passphrase backup.pass",
		Args:    usage.Exactly(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			p, err := fetchPassphrase(cmd.Context(), c)
			if err != nil {
				return err
			}
			if args[0] == "-" {
				if _, err := streams.Out.Write(p.Text()); err != nil {
					return err
				}
				reportSaved(cmd.Context(), c, streams.ErrOut)
				return nil
			}
			switch before, err := os.ReadFile(args[0]); {
			case errors.Is(err, fs.ErrNotExist):
				if err := atomicfile.SaveShared(args[0], p.Text(), 0o600); err != nil {
					return err
				}
			case err != nil:
				return err
			case !bytes.Equal(before, p.Text()):
				return fmt.Errorf("%s exists, and may be all that opens other backups: name another file", args[0])
			}
			reportSaved(cmd.Context(), c, streams.ErrOut)
			_, err = fmt.Fprintf(streams.Out, "Saved the passphrase in %s. Keep a copy where it outlives the servers.\n", args[0])
			return err
		},
	}
}
