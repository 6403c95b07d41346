package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/remove"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/session"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/survey"
)

// removalRequest is the command line of `cluster remove`.
type removalRequest struct {
	*session.Options
	client  *apiclient.Client
	streams genericiooptions.IOStreams
	// machine and serverOnly are the two flags, or the user's answer. No other flag changes what is removed.
	machine, serverOnly bool
}

// chooseScope asks or refuses if the name is a server's, and no flag says what to remove. It may leave the scope open:
// the removal over SSH then finds the machine, and asks or refuses if that has a server.
func (r *removalRequest) chooseScope(cmd *cobra.Command, name string) error {
	sshFlag := flagForSSH(cmd)
	switch {
	case r.From != "":
		return errors.New("--from has no effect here: nothing is installed")
	case r.serverOnly && r.machine:
		return errors.New("--machine is for a whole machine, and --server-only for its server: give one of them")
	case r.serverOnly && sshFlag != "":
		return fmt.Errorf("--%s is for the removal of a whole machine over SSH, and --server-only uses only the kubeconfig: give one of them", sshFlag)
	case r.serverOnly || r.machine:
		return nil
	}
	listsMachines := cmd.Flags().Changed("file") || cmd.Flags().Changed("servers")
	if listsMachines || strings.Contains(name, "@") {
		return nil
	}
	name = removeOptions(r.client, name).Name
	known, err := r.lookUp(cmd.Context(), name)
	if err != nil {
		fmt.Fprintf(r.streams.ErrOut, "Warning: %v; looking for %s over SSH\n", err, name)
		return nil
	}
	mayBeAddress := sshFlag != "" || r.Yes || r.DryRun
	switch {
	case known.isServer && r.Interactive:
		return r.askScope(cmd.Context(), name)
	case known.isServer:
		return remove.NeedsScope(name, true)
	case known.wasServer && known.isNode:
		return remove.NeedsScope(name, false)
	case known.wasServer:
		r.serverOnly = true // This is a repetition, which changes nothing.
	case !known.isNode && !known.hasLeft && !mayBeAddress:
		return fmt.Errorf("there is no server %s, and no such node; see `sheepctl cluster members` and `sheepctl get nodes`. "+
			"For an SSH address, give --machine", name)
	}
	return nil
}

// flagForSSH returns a given flag that has an effect only over SSH, or "".
func flagForSSH(cmd *cobra.Command) (name string) {
	shared := []string{"dry-run", "yes", "machine", "server-only"}
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		isOff := f.Value.Type() == "bool" && f.Value.String() == "false"
		if f.Changed && !isOff && !slices.Contains(shared, f.Name) {
			name = f.Name
		}
	})
	return name
}

func (r *removalRequest) askScope(ctx context.Context, name string) error {
	prompt := name + " is a server. Remove only the server (--server-only), or the whole machine with its node (--machine)? [server/machine] "
	answer, err := r.ReadAnswer(ctx, prompt)
	if err != nil {
		return err
	}
	r.serverOnly, r.machine = answer == "server", answer == "machine"
	if !r.serverOnly && !r.machine {
		return errors.New("canceled, because the answer is neither server nor machine")
	}
	return nil
}

// knownName is what the cluster knows by a name.
type knownName struct {
	isServer, isNode bool
	wasServer        bool // only its server was removed
	hasLeft          bool // its whole machine was removed, or is being removed
}

func (r *removalRequest) lookUp(ctx context.Context, name string) (known knownName, err error) {
	var status wire.ClusterStatus
	if err := r.client.Call(ctx, http.MethodGet, wire.PathStatus, nil, &status); err != nil {
		return known, err
	}
	known.isServer = slices.ContainsFunc(status.Members, func(m wire.Member) bool { return m.Name == name || m.ID == name })
	if known.isServer {
		return known, nil
	}
	if status.Leader == "" { // Its list of members may be outdated.
		return known, errors.New("the cluster has no leader")
	}
	config, err := r.client.Flags.ToRESTConfig()
	if err != nil {
		return known, err
	}
	client, err := coreclient.NewForConfig(config)
	if err != nil {
		return known, err
	}
	removals, err := survey.Removals(ctx, client)
	if err != nil {
		return known, err
	}
	for _, gone := range removals {
		if gone.Name == name || gone.ServerID == name {
			known.wasServer, known.hasLeft = gone.ServerOnly, !gone.ServerOnly
		}
	}
	nodes, err := client.Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return known, err
	}
	known.isNode = slices.ContainsFunc(nodes.Items, func(n corev1.Node) bool {
		return n.Name == name || slices.ContainsFunc(n.Status.Addresses, func(a corev1.NodeAddress) bool { return a.Address == name })
	})
	return known, nil
}
