package main

import (
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/screen"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/printing"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/survey"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/usage"
)

// memberPrefix begins what -o name prints, and may stand before a name.
const memberPrefix = "server/"

// memberList is what -o json and yaml print.
type memberList struct {
	APIVersion string       `json:"apiVersion"`
	Kind       string       `json:"kind"`
	Items      []memberItem `json:"items"`
}

type memberItem struct {
	Name         string `json:"name"`
	ID           string `json:"id"`
	Address      string `json:"address"`
	Suffrage     string `json:"suffrage"` // voter or nonvoter
	Leader       bool   `json:"leader"`
	Healthy      bool   `json:"healthy"`
	Detail       string `json:"detail,omitempty"`
	LastContact  *int64 `json:"lastContactMillis,omitempty"`
	LastIndex    uint64 `json:"lastIndex"`
	AppliedIndex uint64 `json:"appliedIndex"`
	// Reaches is nil if the server could not be asked.
	Reaches map[string]bool `json:"reaches,omitempty"`
}

func newMembersCommand(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	var output string
	cmd := &cobra.Command{
		Use:     "members",
		Aliases: []string{"member", "servers"},
		Short:   "List the servers with their voter status, health and log indexes",
		Long: "Query all servers and list them: voter status, leader, last contact and applied index.\n" +
			"It also works without a leader.",
		Example: "  sheepctl cluster members\n  sheepctl cluster members -o yaml",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			status, err := surveyCluster(cmd.Context(), c)
			if err != nil {
				return err
			}
			return printMembers(streams.Out, output, status)
		},
	}
	cmd.Flags().StringVarP(&output, "output", "o", "", "Output format: json, yaml, name, or empty for a table")
	return cmd
}

func printMembers(w io.Writer, output string, status *survey.Result) error {
	list := memberList{APIVersion: "shepherd/v1", Kind: "ServerList", Items: []memberItem{}}
	for i, m := range status.Members {
		suffrage := wire.RoleVoter
		if m.Role == wire.RoleNonvoter {
			suffrage = m.Role
		}
		list.Items = append(list.Items, memberItem{
			m.Name, m.ID, m.Address, suffrage, m.Role == wire.RoleLeader, m.Healthy, m.Detail, m.LastContact, m.LastIndex, m.AppliedIndex,
			status.Servers[i].Reaches,
		})
	}
	var names []string
	for _, m := range list.Items {
		names = append(names, memberPrefix+m.Name)
	}
	return printing.List(w, output, list, names, func(t *screen.Columns, _ bool) { printMemberTable(t, list.Items) })
}

func printMemberTable(t *screen.Columns, members []memberItem) {
	t.Printf("NAME\tID\tADDRESS\tVOTE\tLEADER\tHEALTHY\tLAST CONTACT\tAPPLIED\tREACHES\tDETAIL\n")
	for _, m := range members {
		contact := "never"
		if m.LastContact != nil {
			contact = (time.Duration(*m.LastContact) * time.Millisecond).String()
		}
		t.Printf("%s\t%s\t%s\t%s\t%v\t%v\t%s\t%d\t%s\t%s\n", m.Name, m.ID, m.Address, m.Suffrage, m.Leader, m.Healthy, contact, m.AppliedIndex, m.peers(), m.Detail)
	}
}

// peers lists the servers that the member reaches.
func (m memberItem) peers() string {
	if m.Reaches == nil {
		return "?"
	}
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(m.Reaches)), func(name string) bool { return !m.Reaches[name] })
	return orDash(strings.Join(names, ","))
}

func newPromoteCommand(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	return &cobra.Command{
		Use:   "promote NAME",
		Short: "Promote a new server to voter now, or show why it is not ready",
		Long: "Promote the server with this name or ID to voter. The leader does this automatically once the\n" +
			"server has caught up; this command shows how far it lags. Promoting a voter is not an error.",
		Example: "  sheepctl cluster promote s4",
		Args:    usage.Exactly(1),
		RunE:    changeMember(c, streams, wire.PathPromote),
	}
}

func changeMember(c *apiclient.Client, streams genericiooptions.IOStreams, path string) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		var done wire.MemberResponse
		req := wire.MemberRequest{Name: strings.TrimPrefix(args[0], memberPrefix)}
		if err := c.Call(cmd.Context(), http.MethodPost, path, req, &done); err != nil {
			return err
		}
		_, err := fmt.Fprintln(streams.Out, done.Message)
		return err
	}
}
