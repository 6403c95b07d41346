package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/term"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/remove"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/session"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/kubeconfig"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/pending"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/survey"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/usage"
)

func newRemoveCommand(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "remove NAME",
		Short: "Permanently remove a worker or a server from the cluster",
		Long: "Permanently remove a whole machine, or only its server. It says first what that costs, asks on a\n" +
			"terminal, and refuses what would cost the quorum. --dry-run shows what the same line would do.\n\n" +
			"--machine works whether the machine still runs or not. It drains the node, removes the server, stops\n" +
			"Shepherd over SSH, sets its data aside and updates your kubeconfig. After an interruption, run it again.\n" +
			"NAME is the name of a node or server, or the machine as [USER@]HOST[:SSH-PORT]. The other machines\n" +
			"come from your kubeconfig's cluster, or from --file or --servers.\n\n" +
			"--server-only removes the server with that name or ID through the API, without SSH. Its node keeps\n" +
			"running pods. That is refused for the leader.\n\n" +
			"Without either flag, a server's name alone means only the server. A worker's name, or any flag below but\n" +
			"--dry-run, means the machine. In a script, a name alone is not asked about.",
		Example: "  sheepctl cluster remove d                    # a worker\n" +
			"  sheepctl cluster remove c --machine          # a server, and its node if it has one\n" +
			"  sheepctl cluster remove c --server-only      # the node c stays\n" +
			"  sheepctl cluster remove d -f cluster.yaml --dry-run",
		Args: usage.Exactly(1),
	}
	var names []string
	o := overSSHToKnown(c, cmd, streams, func(ctx context.Context, o session.Options) error {
		return remove.Run(ctx, o, removeOptions(c, names[0]))
	})
	askFirst(cmd, o)
	cmd.Flags().Bool("machine", false, "Remove the whole machine over SSH, also if NAME is a server")
	serverOnly := cmd.Flags().Bool("server-only", false, "Remove only the server NAME, through the API; its node keeps running pods")
	cmd.Flags().Lookup("from").Hidden = true // nothing is installed
	wholeMachine := afterArguments(cmd, 1, &names)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if o.From != "" {
			return errors.New("--from has no effect here: nothing is installed")
		}
		machineFlag := "" // one that means the whole machine
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			given := f.Changed && (f.Value.Type() != "bool" || f.Value.String() == "true")
			neutral := f.Name == "dry-run" || f.Name == "server-only" || (f.Name == "yes" && *serverOnly)
			if given && !neutral {
				machineFlag = f.Name
			}
		})
		if *serverOnly && machineFlag != "" {
			return fmt.Errorf("--%s is for a whole machine, and --server-only for its server: give one of them", machineFlag)
		}
		if *serverOnly || (machineFlag == "" && !strings.Contains(args[0], "@")) {
			o.Interactive = term.IsTerminal(int(os.Stdin.Fd()))
			note := beginNote(cmd)
			done, err := removeServer(cmd.Context(), c, streams, args[0], serverRemoval{*o, *serverOnly})
			if done && !o.DryRun {
				return record(c, cmd, note, err, streams.ErrOut)
			}
			if done || err != nil {
				return err
			}
		}
		return wholeMachine(cmd, args)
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

// serverRemoval is a request that may mean only a server.
type serverRemoval struct {
	session.Options
	explicit bool // it has --server-only
}

// plan says what the removal costs, and asks. A script without --server-only is only told, as it was released.
func (r serverRemoval) plan(ctx context.Context, out io.Writer, gone wire.Member, status wire.ClusterStatus) error {
	warning, err := remove.QuorumWithout(gone, status.Members, 0)
	if err == nil && gone.Name == status.Leader {
		err = fmt.Errorf("server %s is the leader: run `sheepctl cluster transfer` first, or give --machine", gone.Name)
	}
	if err != nil && !r.DryRun && !r.Interactive && !r.explicit {
		return nil // the leader decides
	}
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "will remove only server %s, and no node; --machine, or --yes without --server-only, removes its whole machine\n", gone.Name)
	if warning != "" {
		fmt.Fprintf(out, "warning: %s. To avoid that, use `sheepctl cluster replace`\n", warning)
	}
	switch {
	case r.DryRun:
		fmt.Fprintln(out, "dry run: nothing was changed")
	case r.Interactive && !r.Yes:
		return r.AskUser(ctx, "Remove server "+gone.Name+"?")
	case r.explicit && warning != "" && !r.Yes:
		return errors.New("read the warning above; to accept it, run the command again with --yes")
	}
	return nil
}

// removeServer removes a server through the API. It is not done if the name is a worker's.
func removeServer(ctx context.Context, c *apiclient.Client, streams genericiooptions.IOStreams, name string, r serverRemoval) (done bool, err error) {
	name = strings.TrimPrefix(name, memberPrefix)
	var before wire.ClusterStatus
	var response wire.MemberResponse
	if err := c.Call(ctx, http.MethodGet, wire.PathStatus, nil, &before); err != nil {
		return false, err
	}
	config, err := c.Flags.ToRESTConfig()
	if err != nil {
		return false, err
	}
	client, err := coreclient.NewForConfig(config)
	if err != nil {
		return false, err
	}
	i := slices.IndexFunc(before.Members, func(m wire.Member) bool { return m.Name == name || m.ID == name })
	if before.Leader == "" && (r.DryRun || r.Interactive) { // its list of members may be outdated
		return false, fmt.Errorf("the cluster has no leader: %s; see `sheepctl cluster status`", before.Message)
	}
	if i >= 0 {
		out := streams.ErrOut
		if r.DryRun {
			out = streams.Out
		}
		if err := r.plan(ctx, out, before.Members[i], before); err != nil || r.DryRun {
			return true, err
		}
	}
	if err := requestRemoval(ctx, c, streams.ErrOut, name, &response); err != nil {
		return false, err
	}
	if i < 0 {
		machine, err := isMachine(ctx, client, strings.TrimPrefix(name, "node/"), response)
		switch {
		case err != nil || (machine && !r.explicit):
			return false, err
		case neverMember(response) && r.DryRun && !r.explicit:
			fmt.Fprintf(streams.Out, "%s is no server or node, so this is the plan of --machine for that SSH address\n", name)
			return false, nil
		case neverMember(response):
			return false, fmt.Errorf("%s; see `sheepctl cluster members` and `sheepctl get nodes`. For an SSH address, give --machine", response.Message)
		}
	}
	if _, err := fmt.Fprintln(streams.Out, response.Message); err != nil || i < 0 {
		return true, err
	}
	gone, rest := before.Members[i], slices.Delete(slices.Clone(before.Members), i, i+1)
	if err := afterRemoval(ctx, c, streams, config, gone, rest); err != nil {
		fmt.Fprintln(streams.ErrOut, "Warning:", err)
	}
	return true, nil
}

// requestRemoval repeats its request while the server waits for nodes. Each attempt waits there for some seconds.
func requestRemoval(ctx context.Context, c *apiclient.Client, progress io.Writer, name string, response *wire.MemberResponse) error {
	deadline := time.Now().Add(remove.FollowTimeout)
	for attempt := 0; ; attempt++ {
		err := c.Call(ctx, http.MethodPost, wire.PathRemove, wire.MemberRequest{Name: name}, response)
		refusal, refused := errors.AsType[*apiclient.ResponseError](err)
		if !refused || refusal.Status != http.StatusTooEarly || time.Now().After(deadline) {
			return err
		}
		if attempt == 0 {
			fmt.Fprintln(progress, "waiting until the nodes have learned of a server that stays")
		}
	}
}

// neverMember tells an unknown name from a server that was removed.
func neverMember(response wire.MemberResponse) bool {
	if response.Cause == "" {
		return releasedServerSaysUnknown(response.Message)
	}
	return response.Cause == wire.CauseUnknownServer
}

// releasedServerSaysUnknown knows the words of the releases up to 0.9, which state no cause.
func releasedServerSaysUnknown(message string) bool {
	return strings.HasPrefix(message, "there is no server")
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
	if !neverMember(response) {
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
func afterRemoval(ctx context.Context, c *apiclient.Client, streams genericiooptions.IOStreams, config *rest.Config, gone wire.Member, members []wire.Member) error {
	say := func(format string, args ...any) { fmt.Fprintf(streams.Out, format+"\n", args...) }
	var errs []error
	if ca, err := pki.ParseCA(config.CAData, nil); err == nil { // else the kubeconfig is not one that Shepherd wrote
		own := slices.DeleteFunc(kubeconfigs(c), func(path string) bool { return path == machineKubeconfig() })
		errs = append(errs, kubeconfig.ForgetServers(own, ca.ClusterID(), members, gone.Address, say))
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
