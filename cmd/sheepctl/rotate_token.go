package main

import (
	"fmt"
	"net/http"
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
)

func newRotateTokenCommand(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	return &cobra.Command{
		Use:   "rotate-token [agent|server]",
		Short: "Revoke the join tokens and create new ones",
		Long: "Revoke the join tokens for agents, servers or both, and create new ones. Every server replaces\n" +
			"its own token files: the contacted server immediately, the others within seconds or when they\n" +
			"return. Machines that have joined are not affected: remove an unwanted server with\n" +
			"`sheepctl cluster remove`. Restoring an older backup without the old servers' data, as on blank\n" +
			"machines, brings the backup's tokens back: revoke them again.",
		Example:   "  sheepctl cluster rotate-token\n  sheepctl cluster rotate-token agent",
		ValidArgs: []string{"agent", "server"},
		Args:      cobra.MatchAll(cobra.MaximumNArgs(1), cobra.OnlyValidArgs),
		RunE: func(cmd *cobra.Command, args []string) error {
			var done wire.RotateTokenResponse
			if err := c.Call(cmd.Context(), http.MethodPost, wire.PathRotateToken, wire.RotateTokenRequest{Role: strings.Join(args, "")}, &done); err != nil {
				return err
			}
			for _, file := range done.Files {
				if _, err := fmt.Fprintf(streams.Out, "a new token is in %s of server %s; the old ones are revoked\n", file, done.Server); err != nil {
					return err
				}
			}
			return nil
		},
	}
}
