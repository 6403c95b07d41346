package main

import (
	"fmt"
	"net/http"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
)

func newClusterCommand(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	root := &cobra.Command{
		Use:   "cluster",
		Short: "Create, upgrade and restore a cluster, inspect and manage its machines, rotate keys, credentials and join tokens",
		Args:  cobra.NoArgs,
		RunE:  func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	root.AddCommand(newStatusCommand(c, streams), newMembersCommand(c, streams), newTransferCommand(c, streams), newMeetCommand(c, streams),
		newRemoveCommand(c, streams), newPromoteCommand(c, streams), newConfirmRestoreCommand(c, streams),
		newRotateKeyCommand(c, streams), newRotateTokenCommand(c, streams), newRotateAdminCommand(c, streams), newRotateCACommand(c, streams))
	root.AddCommand(newUpCommand(c, streams), newUpgradeCommand(c, streams), newReplaceCommand(c, streams), newRestoreCommand(c, streams), newJoinCommand(streams))
	root.AddCommand(newDescribeCommand(c, streams), newRebootCommand(c, streams))
	recordCommands(c, root, streams.ErrOut)
	return root
}

func newTransferCommand(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	return &cobra.Command{
		Use:   "transfer [NAME]",
		Short: "Transfer leadership to the named server, or to the most up-to-date one",
		Args:  cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			var req wire.TransferRequest
			if len(args) == 1 {
				req.Name = args[0]
			}
			start := time.Now()
			var done wire.TransferResponse
			if err := c.Call(cmd.Context(), http.MethodPost, wire.PathTransfer, req, &done); err != nil {
				return err
			}
			_, err := fmt.Fprintf(streams.Out, "%s leads in term %d (%d ms)\n", done.Leader, done.Term, time.Since(start).Milliseconds())
			return err
		},
	}
}
