package main

import (
	"errors"
	"io"
	"io/fs"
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
		Short: "Import, export, list and remove the images of a namespace, of nodes or of this machine",
		Args:  cobra.NoArgs,
		RunE:  func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	root.AddCommand(newImageImportCommand(c, &dataDir, streams), newImageExportCommand(c, &dataDir, streams))
	root.AddCommand(newImageListCommand(c, &dataDir, streams), newImageRemoveCommand(c, &dataDir, streams))
	for _, cmd := range root.Commands() { // help shows a command's own flags
		cmd.Flags().StringVar(&dataDir, "data-dir", dataDir, "The agent's data directory")
	}
	return root
}

func newImageImportCommand(c *apiclient.Client, dataDir *string, streams genericiooptions.IOStreams) *cobra.Command {
	var targets imageTargets
	var overwrite bool
	var from string
	cmd := &cobra.Command{
		Use:   "import FILE",
		Short: "Add the images of an OCI layout or docker save archive to a namespace, to nodes or to this machine",
		Long: "Add the images of an OCI layout or docker save archive, plain or compressed, to the image\n" +
			"store of this machine's agent, which may be running. FILE - is standard input. Nothing\n" +
			"changes unless the whole archive is good. Compression may be gzip, zstd, xz or bzip2.\n\n" +
			"With --namespace, the images go to all nodes or to the selected ones through the API instead, and\n" +
			"only that namespace's pods can use them. Their names then begin with cluster.local/NAMESPACE/.\n" +
			"Only layers that the cluster lacks are uploaded. That needs the role edit in the namespace.\n\n" +
			"--from takes the place of FILE: it copies another namespace's image within the cluster, with the\n" +
			"same digest. That needs the role edit in both namespaces.\n\n" +
			"With only --all-nodes, --nodes or --selector, the images keep their names, and serve all\n" +
			"namespaces. That needs the RBAC permission create on nodes/images.\n\n" +
			"A node gets only images for its CPU. An image that no selected node can run is refused.",
		Example: "  sheepctl image import -n shop web.tar\n  sheepctl image import -n shop --from staging/web:1\n" +
			"  sheepctl image import web.tar\n  sheepctl image import --data-dir /srv/shepherd web.tar\n" +
			"  sheepctl image import --all-nodes web.tar.xz\n  docker save web:1 | sheepctl image import --nodes w1,w2 -",
		Args: func(cmd *cobra.Command, args []string) error {
			if !cmd.Flags().Changed("from") {
				return usage.Exactly(1)(cmd, args)
			}
			if len(args) > 0 || !cmd.Flags().Changed("namespace") || cmd.Flags().Changed("data-dir") {
				return errors.New("--from needs --namespace and no FILE, as in `sheepctl image import -n shop --from staging/web:1`")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if cmd.Flags().Changed("from") {
				scope, err := targets.scope(cmd, c, false, streams)
				if err != nil {
					return err
				}
				return scope.promote(cmd, from, overwrite)
			}
			in := io.Reader(streams.In)
			if args[0] != "-" {
				f, err := os.Open(args[0])
				if err != nil {
					return err
				}
				defer f.Close()
				in = f
			}
			scope, err := targets.scope(cmd, c, false, streams)
			switch {
			case err != nil:
				return err
			case scope == nil:
				return importHere(cmd, localImport{dataDir: *dataDir, name: args[0], in: in, overwrite: overwrite}, streams)
			case scope.namespace != "":
				return scope.release(cmd, in, overwrite)
			}
			return scope.send(cmd, in, overwrite)
		},
	}
	targets.addFlags(cmd, "Send the archive to")
	cmd.Flags().BoolVar(&overwrite, "overwrite", false, "Move a tag to another build, although it is in use")
	cmd.Flags().StringVar(&from, "from", "", "Import the image NAMESPACE/NAME:TAG of another namespace, instead of a file")
	return cmd
}

// localImport is an archive for this machine's image store.
type localImport struct {
	dataDir, name string
	in            io.Reader
	overwrite     bool
}

// hasImageStore is true also if the user may not look.
func hasImageStore(dataDir string) bool {
	_, err := os.Stat(filepath.Join(dataDir, "images"))
	return !errors.Is(err, fs.ErrNotExist)
}
