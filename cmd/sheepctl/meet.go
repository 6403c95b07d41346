package main

import (
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/screen"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/usage"
)

func newMeetCommand(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	return &cobra.Command{
		Use:   "meet ADDRESS...",
		Short: "Reconnect servers whose addresses changed while there was no leader",
		Long: "Give a server the new addresses, HOST:PORT, of the other members. It verifies their identities\n" +
			"and shares the addresses with them. They elect a leader, which stores the new addresses.\n" +
			"Use it when most servers have moved at once; a single server that moves while the others have\n" +
			"a quorum needs no command. Servers of another cluster and removed servers are rejected.\n" +
			"The command is idempotent. The exit code is 1 if no member was found at one of the addresses.",
		Example: "  # on one of the servers, which all run with their new --advertise\n  sheepctl cluster meet 10.1.0.2:9876 10.1.0.3:9876",
		Args:    usage.AtLeastOne,
		RunE: func(cmd *cobra.Command, args []string) error {
			addresses, err := input.List(strings.Join(args, ","))
			if err != nil {
				return err
			}
			for i, text := range addresses {
				if addresses[i], err = input.Address(text, "9876"); err != nil {
					return fmt.Errorf("address %q: %w", text, err)
				}
			}
			var done wire.MeetResponse
			if err := c.Call(cmd.Context(), http.MethodPost, wire.PathMeet, wire.MeetRequest{Addresses: addresses}, &done); err != nil {
				return err
			}
			t := screen.NewColumns(streams.Out, 3)
			t.Printf("ASKED\tNAME\tBEFORE\tNOW\tRESULT\n")
			failed := 0
			for _, m := range done.Met {
				result := "met"
				if m.Error != "" {
					failed++
					result = m.Error
				}
				t.Printf("%s\t%s\t%s\t%s\t%s\n", m.Asked, orDash(m.Name), orDash(m.Before), orDash(m.Address), result)
			}
			if err := t.Flush(); err != nil {
				return err
			}
			fmt.Fprintln(streams.Out, done.Message)
			if failed > 0 {
				return errors.New("not every address belongs to a member")
			}
			return nil
		},
	}
}

func orDash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}
