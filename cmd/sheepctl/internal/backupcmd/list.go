package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cmd/internal/screen"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/printing"
)

func newListCommand(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	var s3 s3Flags
	var output string
	cmd := &cobra.Command{
		Use:   "list [s3://BUCKET/PREFIX]",
		Short: "List the scheduled backups, the newest first",
		Long: "List the scheduled backups on all servers and in the target, the newest first. With a URL it lists those of\n" +
			"all clusters there, and needs no cluster. It reads only names and sizes: see `sheepctl backup verify`.",
		Example: "  sheepctl backup list\n  sheepctl backup list s3://backups/prod --s3-endpoint https://s3.example.com --s3-credentials-file keys",
		Aliases: []string{"ls"},
		Args:    cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			report, err := listBackups(cmd.Context(), c, &s3, args)
			if err != nil {
				return err
			}
			var names []string
			for _, e := range report.Backups {
				names = append(names, e.Name)
			}
			err = printing.List(streams.Out, output, report.Backups, names, func(w *screen.Columns, wide bool) {
				columns := "NAME\tAGE\tSIZE\tLOCATION"
				if wide {
					columns += "\tCREATED\tREVISION"
				}
				w.Printf(columns + "\n")
				for _, e := range report.Backups {
					w.Printf("%s\t%s\t%s\t%s", e.Name, backupAge(report.Now, e.Created), humanize.IBytes(uint64(e.Bytes)), e.Location)
					if wide {
						w.Printf("\t%s\t%d", e.Created.Format(time.RFC3339), e.Revision)
					}
					w.Printf("\n")
				}
			})
			if len(report.Backups) == 0 {
				fmt.Fprintln(streams.ErrOut, "No backups were found.", report.Summary)
			}
			PrintProblems(streams.ErrOut, backupProblems(report))
			return err
		},
	}
	cmd.Flags().StringVarP(&output, "output", "o", "", "Output format: json, yaml, name or wide, or empty for a table")
	s3.flags(cmd)
	return cmd
}

func listBackups(ctx context.Context, c *apiclient.Client, s3 *s3Flags, args []string) (*backup.Report, error) {
	if len(args) == 0 {
		if s3.given() {
			return nil, errors.New("the --s3 flags need an argument of the form s3://BUCKET/PREFIX")
		}
		report, err := fetchReport(ctx, c, true)
		report.Summary = "Schedule: " + report.Summary
		return report, err
	}
	if !backup.IsS3(args[0]) {
		return nil, fmt.Errorf("%q is not of the form s3://BUCKET/PREFIX; leave it out to list the cluster's backups", args[0])
	}
	access, err := s3.access(args[0])
	if err != nil {
		return nil, err
	}
	entries, err := access.List(ctx)
	return &backup.Report{Now: time.Now(), Backups: entries, Summary: "Check the prefix: those below it are not searched."}, err
}
