package main

import (
	"fmt"
	"net/http"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/seal"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
)

func newRotateKeyCommand(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	return &cobra.Command{
		Use:   "rotate-key",
		Short: "Rotate the data key that encrypts the Raft log and snapshots",
		Long: "Rotate the data key that encrypts the Raft log and snapshots. Every server must store the new\n" +
			"key first: if one is down or too old, nothing changes, and the error names it. Writes continue\n" +
			"meanwhile. Existing data stays encrypted with the old keys, which every server keeps in\n" +
			"data.keys in its data directory. The limit is " + fmt.Sprint(seal.MaxKeys) + " keys, enough for eleven years of\n" +
			"daily rotation. A restore from a backup resets the count.",
		Example: "  sheepctl cluster rotate-key",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var done wire.RotateKeyResponse
			if err := c.Call(cmd.Context(), http.MethodPost, wire.PathRotateKey, struct{}{}, &done); err != nil {
				return err
			}
			_, err := fmt.Fprintf(streams.Out, "data key %d is in use (before: %d)\n", done.Key, done.Previous)
			return err
		},
	}
}
