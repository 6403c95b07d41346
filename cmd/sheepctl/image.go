package main

import (
	"io"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/usage"
)

// imagePrefix begins the names that -o name prints.
const imagePrefix = "image/"

func newImageCommand(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	dataDir := filepath.Dir(machineKubeconfig())
	root := &cobra.Command{
		Use:   "image",
		Short: "Manage the images of this machine's agent, or send images to nodes",
		Args:  cobra.NoArgs,
		RunE:  func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	root.AddCommand(newImageImportCommand(c, &dataDir, streams), newImageListCommand(&dataDir, streams), newImageRemoveCommand(&dataDir, streams))
	for _, cmd := range root.Commands() { // help shows a command's own flags
		cmd.Flags().StringVar(&dataDir, "data-dir", dataDir, "The agent's data directory")
	}
	return root
}

func newImageImportCommand(c *apiclient.Client, dataDir *string, streams genericiooptions.IOStreams) *cobra.Command {
	var targets importTargets
	cmd := &cobra.Command{
		Use:   "import FILE",
		Short: "Add the images of an OCI layout or docker save archive to this machine or to nodes",
		Long: "Add the images of an OCI layout or docker save archive, plain or compressed, to the image\n" +
			"store of this machine's agent, which may be running. FILE - is standard input. Nothing\n" +
			"changes unless the whole archive is good. Compression may be gzip, zstd, xz or bzip2.\n\n" +
			"With --all-nodes, --nodes or --selector, the archive goes to those nodes through the API\n" +
			"instead. That needs the RBAC permission create on nodes/images.",
		Example: "  sheepctl image import web.tar\n  sheepctl image import --data-dir /srv/shepherd web.tar\n" +
			"  sheepctl image import --all-nodes web.tar.xz\n  docker save web:1 | sheepctl image import --nodes w1,w2 -",
		Args: usage.Exactly(1),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			in := io.Reader(streams.In)
			if args[0] != "-" {
				f, err := os.Open(args[0])
				if err != nil {
					return err
				}
				defer f.Close()
				in = f
			}
			if targets.remote(cmd) {
				return targets.send(cmd, c, in, streams)
			}
			return importHere(cmd, *dataDir, args[0], in, streams)
		},
	}
	targets.addFlags(cmd)
	return cmd
}
