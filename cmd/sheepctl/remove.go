package main

import (
	"context"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/remove"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/session"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/usage"
)

func newRemoveCommand(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "remove NAME",
		Short: "Permanently remove a worker or a server from the cluster",
		Long: "Permanently remove a whole machine, or only its server. It says first what that costs, asks on a\n" +
			"terminal, and refuses what would cost the quorum. --dry-run shows what the same line would do.\n\n" +
			"--machine works whether the machine still runs or not. It drains the node, removes the server, stops\n" +
			"Shepherd over SSH and updates your kubeconfig. Once the other servers are healthy and have a backup, it\n" +
			"erases the cluster's credentials there. Volumes stay. After an interruption, run it again.\n" +
			"NAME is the name of a node or server, or the machine as [USER@]HOST[:SSH-PORT]. The other machines\n" +
			"come from your kubeconfig's cluster, or from --file or --servers.\n\n" +
			"--server-only removes the server with that name or ID through the API, without SSH. Its node keeps\n" +
			"running pods. That is refused for the leader.\n\n" +
			"A server needs one of the two flags; without them, it asks on a terminal, and refuses in a script.\n" +
			"A worker needs neither.",
		Example: "  sheepctl cluster remove d                    # a worker\n" +
			"  sheepctl cluster remove c --machine          # a server, and its node if it has one\n" +
			"  sheepctl cluster remove c --server-only      # the node c stays\n" +
			"  sheepctl cluster remove d -f cluster.yaml --dry-run",
		Args: usage.Exactly(1),
	}
	var names []string
	r := &removalRequest{client: c, streams: streams}
	r.Options = overSSHToKnown(c, cmd, streams, func(ctx context.Context, o session.Options) error {
		options := removeOptions(c, names[0])
		options.WholeMachine = r.machine
		return remove.Run(ctx, o, options)
	})
	askFirst(cmd, r.Options)
	cmd.Flags().BoolVar(&r.machine, "machine", false, "Remove the whole machine over SSH, also if NAME is a server")
	cmd.Flags().BoolVar(&r.serverOnly, "server-only", false, "Remove only the server NAME, through the API; its node keeps running pods")
	cmd.Flags().Lookup("from").Hidden = true // nothing is installed
	wholeMachine := afterArguments(cmd, 1, &names)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		r.Interactive = term.IsTerminal(int(os.Stdin.Fd()))
		if err := r.chooseScope(cmd, args[0]); err != nil {
			return err
		}
		if !r.serverOnly {
			return wholeMachine(cmd, args)
		}
		note := beginNote(cmd)
		attempted, err := r.removeServer(cmd.Context(), strings.TrimPrefix(args[0], memberPrefix))
		if attempted && !r.DryRun {
			return record(c, cmd, note, err, streams.ErrOut)
		}
		return err
	}
	return cmd
}

func newReplaceCommand(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "replace OLD NEW",
		Short: "Replace a server or a worker with another machine",
		Long: "Replace a machine, whether it still runs or not. NEW is checked first, and gets the roles, settings,\n" +
			"labels, taints and imported images of OLD. Local volumes are moved, or restored if OLD is lost.\n" +
			"A healthy OLD leaves after NEW has joined, as with `sheepctl cluster remove`. Your kubeconfig is updated.\n" +
			"It asks before anything is lost. After an interruption, run it again.\n\n" +
			"OLD is the name of a server or node, or its machine. NEW is [USER@]HOST[:SSH-PORT]; for a machine that\n" +
			"was reinstalled, it is the same as OLD. The other machines come from your kubeconfig's cluster, or from\n" +
			"--file or --servers.",
		Example: "  sheepctl cluster replace c e\n" +
			"  sheepctl cluster replace c admin@e -f cluster.yaml --dry-run\n" +
			"  sheepctl cluster replace c c       # after a new disk",
		Args: usage.Exactly(2),
	}
	var names []string
	o := overSSHToKnown(c, cmd, streams, func(ctx context.Context, o session.Options) error {
		return remove.Replace(ctx, o, removeOptions(c, names[0]), names[1])
	})
	askFirst(cmd, o)
	cmd.Flags().StringArrayVar(&o.Set, "set", nil, "KEY=VALUE: a setting of shepherd --help for the new machine; can be repeated")
	cmd.RunE = afterArguments(cmd, 2, &names)
	return cmd
}

// askFirst is for commands that can lose something.
func askFirst(cmd *cobra.Command, o *session.Options) {
	o.In = os.Stdin
	cmd.Flags().BoolVarP(&o.Yes, "yes", "y", false, "Accept the warnings without asking; --dry-run shows them")
}

// afterArguments returns the RunE that overSSH has set, for a command whose first n arguments are its own.
func afterArguments(cmd *cobra.Command, n int, own *[]string) func(*cobra.Command, []string) error {
	run := cmd.RunE
	return func(cmd *cobra.Command, args []string) error {
		*own = args[:n]
		return run(cmd, args[n:])
	}
}

func removeOptions(c *apiclient.Client, name string) remove.Options {
	name = strings.TrimPrefix(strings.TrimPrefix(name, memberPrefix), "node/")
	return remove.Options{Name: name, Kubeconfigs: kubeconfigs(c)}
}

// kubeconfigs are the user's files, beginning with the one that gets new entries.
func kubeconfigs(c *apiclient.Client) []string {
	paths := []string{ownKubeconfig(c)}
	if *c.Flags.KubeConfig != "" {
		return paths
	}
	return append(paths, slices.DeleteFunc(clientcmd.NewDefaultPathOptions().GetEnvVarFiles(), func(path string) bool {
		return path == paths[0] || path == machineKubeconfig()
	})...)
}
