package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/pending"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/survey"
)

func newRemoveCommand(c *clients, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "remove NAME",
		Short: "Permanently remove a worker or a server from the cluster",
		Long: "Permanently remove a machine from the cluster, whether it still runs or not. It drains the node,\n" +
			"removes the server, stops Shepherd over SSH, sets its data aside and updates your kubeconfig. It asks\n" +
			"before anything is lost, and refuses what would cost the quorum. After an interruption, run it again.\n\n" +
			"NAME is the name of a node or server, or the machine as [USER@]HOST[:SSH-PORT]. The other machines\n" +
			"come from your kubeconfig's cluster, or from --file or --servers.\n\n" +
			"A server's name or ID without any of the flags below removes only that server, through the API and\n" +
			"without SSH. That is refused for the leader. A name that does not exist is then not an error.",
		Example: "  sheepctl cluster remove d                    # a worker\n" +
			"  sheepctl cluster remove c --machine          # a server, and its node if it has one\n" +
			"  sheepctl cluster remove d -f cluster.yaml --dry-run\n" +
			"  sheepctl cluster remove s3                   # only the server",
		Args: exactly(1),
	}
	var names []string
	o := overSSH(cmd, streams, func(ctx context.Context, o deploy.Options) error {
		options, err := c.removeOptions(ctx, cmd, o, names[0])
		if err != nil {
			return err
		}
		return deploy.Remove(ctx, o, options)
	})
	askFirst(cmd, o)
	cmd.Flags().Bool("machine", false, "Remove the whole machine over SSH, also if NAME is a server")
	cmd.Flags().Lookup("from").Hidden = true // nothing is installed
	wholeMachine := afterArguments(cmd, 1, &names)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if o.From != "" {
			return errors.New("--from has no effect here: nothing is installed")
		}
		flagged := strings.Contains(args[0], "@")
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			flagged = flagged || f.Changed && (f.Value.Type() != "bool" || f.Value.String() == "true")
		})
		if !flagged {
			if done, err := c.removeServer(cmd.Context(), streams, args[0]); done || err != nil {
				return err
			}
		}
		return wholeMachine(cmd, args)
	}
	return cmd
}

func newReplaceCommand(c *clients, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "replace OLD NEW",
		Short: "Replace a server or a worker with another machine",
		Long: "Replace a machine, whether it still runs or not. NEW is checked first, and gets the roles, settings,\n" +
			"labels, taints and imported images of OLD. Local volumes are copied, or restored if OLD is lost.\n" +
			"A healthy OLD leaves after NEW has joined, as with `sheepctl cluster remove`. Your kubeconfig is updated.\n" +
			"It asks before anything is lost. After an interruption, run it again.\n\n" +
			"OLD is the name of a server or node, or its machine. NEW is [USER@]HOST[:SSH-PORT]; for a machine that\n" +
			"was reinstalled, it is the same as OLD. The other machines come from your kubeconfig's cluster, or from\n" +
			"--file or --servers.",
		Example: "  sheepctl cluster replace c e\n" +
			"  sheepctl cluster replace c admin@e -f cluster.yaml --dry-run\n" +
			"  sheepctl cluster replace c c       # after a new disk",
		Args: exactly(2),
	}
	var names []string
	o := overSSH(cmd, streams, func(ctx context.Context, o deploy.Options) error {
		options, err := c.removeOptions(ctx, cmd, o, names[0])
		if err != nil {
			return err
		}
		return deploy.Replace(ctx, o, options, names[1])
	})
	askFirst(cmd, o)
	cmd.Flags().StringArrayVar(&o.Set, "set", nil, "KEY=VALUE: a setting of shepherd --help for the new machine; can be repeated")
	cmd.RunE = afterArguments(cmd, 2, &names)
	return cmd
}

// askFirst is for commands that can lose something.
func askFirst(cmd *cobra.Command, o *deploy.Options) {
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

func (c *clients) removeOptions(ctx context.Context, cmd *cobra.Command, o deploy.Options, name string) (deploy.RemoveOptions, error) {
	name = strings.TrimPrefix(strings.TrimPrefix(name, memberPrefix), "node/")
	options := deploy.RemoveOptions{Name: name, Kubeconfigs: c.kubeconfigs()}
	if len(o.Machines)+len(o.Servers) > 0 {
		return options, refuseClusterFlags(cmd)
	}
	var status *survey.Result
	err := c.absent
	if err == nil {
		status, err = c.survey(ctx)
	}
	if err != nil {
		return options, fmt.Errorf("find the cluster's servers: %w; or name them with --servers or --file", err)
	}
	options.Members = status.Members
	return options, nil
}

// kubeconfigs are the user's files, beginning with the one that gets new entries.
func (c *clients) kubeconfigs() []string {
	paths := []string{c.ownKubeconfig()}
	if *c.flags.KubeConfig != "" {
		return paths
	}
	return append(paths, slices.DeleteFunc(clientcmd.NewDefaultPathOptions().GetEnvVarFiles(), func(path string) bool {
		return path == paths[0] || path == machineKubeconfig()
	})...)
}

// removeServer removes a server through the API. It is not done if the name is a worker's.
func (c *clients) removeServer(ctx context.Context, streams genericiooptions.IOStreams, name string) (done bool, err error) {
	name = strings.TrimPrefix(name, memberPrefix)
	var before wire.ClusterStatus
	var response wire.MemberResponse
	if err := c.call(ctx, http.MethodGet, wire.PathStatus, nil, &before); err != nil {
		return false, err
	}
	config, err := c.flags.ToRESTConfig()
	if err != nil {
		return false, err
	}
	client, err := coreclient.NewForConfig(config)
	if err != nil {
		return false, err
	}
	i := slices.IndexFunc(before.Members, func(m wire.Member) bool { return m.Name == name || m.ID == name })
	if err := c.call(ctx, http.MethodPost, wire.PathRemove, wire.MemberRequest{Name: name}, &response); err != nil {
		return false, err
	}
	if i < 0 {
		if machine, err := isMachine(ctx, client, strings.TrimPrefix(name, "node/"), response); machine || err != nil {
			return false, err
		}
	}
	if _, err := fmt.Fprintln(streams.Out, response.Message); err != nil || i < 0 {
		return true, err
	}
	gone, rest := before.Members[i], slices.Delete(slices.Clone(before.Members), i, i+1)
	if err := c.afterRemoval(ctx, streams, config, gone, rest); err != nil {
		fmt.Fprintln(streams.ErrOut, "Warning:", err)
	}
	return true, nil
}

// isMachine reports whether a name that is no server's stands for a whole machine. A repeated
// removal of a server must not take its node too.
func isMachine(ctx context.Context, client coreclient.CoreV1Interface, name string, response wire.MemberResponse) (bool, error) {
	removals, err := survey.Removals(ctx, client)
	if err != nil {
		return false, err
	}
	if i := slices.IndexFunc(removals, func(r pending.Removal) bool { return r.Name == name }); i >= 0 {
		return !removals[i].ServerOnly, nil
	}
	if !strings.HasPrefix(response.Message, "there is no server") {
		return false, nil
	}
	nodes, err := client.Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return false, err
	}
	return slices.ContainsFunc(nodes.Items, func(n corev1.Node) bool {
		return n.Name == name || slices.ContainsFunc(n.Status.Addresses, func(a corev1.NodeAddress) bool { return a.Address == name })
	}), nil
}

// afterRemoval updates the kubeconfig, and records the removal for `cluster up`.
func (c *clients) afterRemoval(ctx context.Context, streams genericiooptions.IOStreams, config *rest.Config, gone wire.Member, members []wire.Member) error {
	say := func(format string, args ...any) { fmt.Fprintf(streams.Out, format+"\n", args...) }
	var errs []error
	if ca, err := pki.ParseCA(config.CAData, nil); err == nil { // else the kubeconfig is not one that Shepherd wrote
		own := slices.DeleteFunc(c.kubeconfigs(), func(path string) bool { return path == machineKubeconfig() })
		errs = append(errs, deploy.ForgetServers(own, ca.ClusterID(), members, gone.Address, say))
	}
	if strings.HasSuffix(config.Host, "//"+gone.Address) { // that server serves no more
		config = rest.CopyConfig(config)
		config.Host = "https://" + members[max(0, slices.IndexFunc(members, func(m wire.Member) bool { return m.Healthy }))].Address
	}
	client, err := coreclient.NewForConfig(config)
	if err != nil {
		return err
	}
	removals, err := survey.Removals(ctx, client)
	if err == nil && !slices.ContainsFunc(removals, func(r pending.Removal) bool { return r.ServerID == gone.ID }) { // else it is a step of a removal over SSH
		record := pending.ServerRemoval(gone).ConfigMap()
		if _, err = client.ConfigMaps(record.Namespace).Create(ctx, record, metav1.CreateOptions{}); apierrors.IsAlreadyExists(err) {
			_, err = client.ConfigMaps(record.Namespace).Update(ctx, record, metav1.UpdateOptions{})
		}
		errs = append(errs, describeMembers(ctx, client, members))
	}
	if _, err := client.Nodes().Get(ctx, gone.Name, metav1.GetOptions{}); err == nil {
		say("node %s still runs pods; to remove it too, run: sheepctl cluster remove %[1]s --machine", gone.Name)
	}
	return errors.Join(append(errs, err)...)
}
