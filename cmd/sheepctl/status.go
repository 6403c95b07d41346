package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/screen"
	"github.com/shepherd-project/shepherd/cmd/internal/support"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/backupcmd"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/printing"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/survey"
)

func newStatusCommand(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	var output string
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show members, leader, health, and which server reaches which",
		Long: "Show members, leader, term, indexes, health, nodes, backups, and which server reaches which. All servers are\n" +
			"queried. Leader and term are from the best-informed one, or from the one that --server names.\n" +
			"It lists work that waits for you, such as a restore to confirm.\n" +
			"Without a leader it says what to do. The exit code is 0 when there is a leader, else 1.\n" +
			"LEVEL is the highest command level that a server's build can apply. The cluster's own is\n" +
			"raised automatically once every server supports it; until then the output names those that do not.",
		Example: "  sheepctl cluster status\n  sheepctl cluster status --server https://10.0.0.1:9876 -o json",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := printing.CheckTextOrJSON(output); err != nil {
				return err
			}
			cluster, err := c.Cluster()
			if err != nil {
				return err
			}
			status, err := cluster.Ask(cmd.Context())
			if err != nil {
				return err
			}
			if status.Nodes = cluster.Nodes(cmd.Context(), status); status.Nodes != nil && status.Nodes.Error == "" {
				if status.Pending, err = cluster.Pending(cmd.Context(), status); err != nil {
					status.Warnings = append(status.Warnings, "pending work is unknown: "+err.Error())
				}
			}
			if status.Backups, err = cluster.Backups(cmd.Context(), status); err != nil {
				status.Warnings = append(status.Warnings, "the state of the backups is unknown: "+err.Error())
			}
			if err := support.CheckMembers(status.Members); err != nil {
				status.Warnings = append(status.Warnings, err.Error())
			}
			if output == "json" {
				err = printing.JSON(streams.Out, status)
			} else {
				err = printStatus(streams.Out, status)
			}
			if err != nil {
				return err
			}
			if status.Leader == "" {
				return errors.New(status.Message)
			}
			return nil
		},
	}
	cmd.Flags().StringVarP(&output, "output", "o", "", "Output format: json, or empty for text")
	return cmd
}

func surveyCluster(ctx context.Context, c *apiclient.Client) (*survey.Result, error) {
	cluster, err := c.Cluster()
	if err != nil {
		return nil, err
	}
	return cluster.Ask(ctx)
}

func printStatus(w io.Writer, s *survey.Result) error {
	leader := s.Leader
	if leader == "" {
		leader = "none"
	}
	fmt.Fprintf(w, "Leader: %s   Term: %d   Asked: %s\n", leader, s.Term, s.Server)
	fmt.Fprintf(w, "Command level: %d", s.Level)
	if s.LevelNote != "" {
		fmt.Fprintf(w, " (%s)", s.LevelNote)
	}
	fmt.Fprintln(w)
	if s.Nodes != nil {
		fmt.Fprintln(w, "Nodes:", s.Nodes)
	}
	if s.Backups != nil {
		fmt.Fprintln(w, "Backups:", s.Backups.Summary)
		backupcmd.PrintProblems(w, s.Backups.Problems)
	}
	if s.Message != "" {
		fmt.Fprintln(w, s.Message)
	}
	for _, task := range s.Pending {
		fmt.Fprintf(w, "Pending: %s. Next, %s\n", task.Message, task.Remedy)
	}
	for _, warning := range s.Warnings {
		fmt.Fprintln(w, "Warning:", warning)
	}
	t := screen.NewColumns(w, 3)
	t.Printf("NAME\tADDRESS\tROLE\tLAST\tAPPLIED\tLEVEL\tHEALTHY\tVERSION\tDETAIL\n")
	for _, m := range s.Members {
		t.Printf("%s\t%s\t%s\t%d\t%d\t%s\t%v\t%s\t%s\n", m.Name, m.Address, m.Role, m.LastIndex, m.AppliedIndex, maxLevel(&m), m.Healthy, orDash(m.Version), m.Detail)
	}
	if len(s.Servers) > 1 {
		printLinks(t, s.Servers)
	}
	return t.Flush()
}

// printLinks prints who reaches whom: a row for each sender, a column for each receiver.
func printLinks(t *screen.Columns, servers []survey.Server) {
	t.Printf("\nREACHES\t")
	for _, to := range servers {
		t.Printf("%s\t", to.Name)
	}
	t.Printf("SEES AS LEADER\n")
	for _, from := range servers {
		t.Printf("from %s\t", from.Name)
		for _, to := range servers {
			cell := "?"
			switch ok, known := from.Reaches[to.Name]; {
			case from.Name == to.Name:
				cell = "-"
			case ok:
				cell = "yes"
			case known:
				cell = "NO"
			}
			t.Printf("%s\t", cell)
		}
		if from.Error != "" {
			t.Printf("? (asked from here: %s)\n", from.Error)
		} else {
			t.Printf("%s (term %d)\n", cmp.Or(from.Leader, "none"), from.Term)
		}
	}
}

// maxLevel is the highest command level that a member's build can apply.
func maxLevel(m *wire.Member) string {
	if m.MaxLevel == 0 {
		return "-"
	}
	return fmt.Sprint(m.MaxLevel)
}
