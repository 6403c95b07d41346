package main

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/util/retry"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/session"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/description"
)

func newDescribeCommand(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "describe [MACHINES | FILE]",
		Short: "Print the cluster's machines, roles and settings as a cluster file",
		Long: "Print the description that the cluster keeps of itself, as a file for `sheepctl cluster up -f`.\n" +
			"Every command that changes machines updates it. The file names its revision, so that an outdated\n" +
			"copy cannot undo a colleague's change. It has no ssh-key, ssh-config or from.\n\n" +
			"With MACHINES, a file or --servers, it first reads those machines over SSH and records what they have,\n" +
			"such as a setting that was edited by hand. So it does for a cluster that has no description yet.",
		Example: "  sheepctl cluster describe >cluster.yaml\n" +
			"  sheepctl cluster describe a,b,c          # read the machines first",
	}
	o := overSSHToKnown(c, cmd, streams, func(ctx context.Context, o session.Options) (err error) {
		var d *description.Description
		if len(o.Machines)+len(o.Servers)+len(o.Workers) == 0 {
			if d, err = fetchDescription(ctx, c); err == nil && d == nil {
				fmt.Fprintln(streams.ErrOut, "The cluster has no description yet, so its machines are read over SSH.")
			}
		}
		if err == nil && d == nil {
			d, err = session.Describe(ctx, o)
		}
		if err != nil {
			return err
		}
		_, err = io.WriteString(streams.Out, d.File())
		return err
	})
	o.Out = streams.ErrOut
	cmd.Flags().Lookup("from").Hidden = true // nothing is installed
	cmd.Flags().Lookup("timeout").Hidden = true
	cmd.Flags().Lookup("dry-run").Usage = "Do not record what the machines have"
	return cmd
}

// fetchDescription returns that of the kubeconfig's cluster with its present members, or nil if it has none.
func fetchDescription(ctx context.Context, c *apiclient.Client) (*description.Description, error) {
	if c.Absent != nil {
		return nil, c.Absent
	}
	config, err := c.Flags.ToRESTConfig()
	if err != nil {
		return nil, err
	}
	client, err := coreclient.NewForConfig(config)
	if err != nil {
		return nil, err
	}
	stored, err := storedDescription(ctx, client)
	if err != nil || stored == nil {
		return nil, err
	}
	status, err := surveyCluster(ctx, c)
	if err != nil {
		return nil, err
	}
	nodes, err := client.Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	d := stored.Updated(description.Observation{Members: status.Members, Nodes: nodes.Items})
	d.Revision = stored.Revision // another change may get the next one
	return d, nil
}

func storedDescription(ctx context.Context, client coreclient.CoreV1Interface) (*description.Description, error) {
	secrets, err := client.Secrets(metav1.NamespaceSystem).List(ctx, metav1.ListOptions{FieldSelector: "metadata.name=" + description.SecretName})
	if err != nil {
		return nil, fmt.Errorf("read the cluster's description, which needs an administrator's kubeconfig: %w", err)
	}
	return description.From(secrets.Items)
}

// describeMembers updates the description, if there is one, after a server was removed through the API.
func describeMembers(ctx context.Context, client coreclient.CoreV1Interface, members []wire.Member) error {
	return retry.RetryOnConflict(retry.DefaultRetry, func() error {
		stored, err := storedDescription(ctx, client)
		if err != nil || stored == nil {
			return err
		}
		var nodes *corev1.NodeList
		if nodes, err = client.Nodes().List(ctx, metav1.ListOptions{}); err != nil {
			return err
		}
		by := description.Author() + " with `sheepctl cluster remove`"
		secret, err := stored.Updated(description.Observation{Members: members, Nodes: nodes.Items, By: by, At: time.Now()}).Secret()
		if err == nil {
			_, err = client.Secrets(secret.Namespace).Update(ctx, secret, metav1.UpdateOptions{})
		}
		return err
	})
}
