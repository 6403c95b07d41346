package main

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"os"
	"slices"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy"
)

func newUpgradeCommand(c *clients, streams genericiooptions.IOStreams) *cobra.Command {
	var pass passphrase
	var u deploy.UpgradeOptions
	cmd := &cobra.Command{
		Use:   "upgrade [MACHINES | FILE]",
		Short: "Upgrade a cluster over SSH, one machine at a time",
		Long: "Upgrade a cluster over SSH to the programs beside this sheepctl, or to those of --from. It saves a\n" +
			"backup, then restarts the followers, the leader and the agents, one at a time. Pods keep running.\n" +
			"It stops at the first unhealthy machine, and continues there when you run it again.\n\n" +
			"MACHINES keep the roles that they have; list a server first.\n" +
			"Without machines or a file, it connects to the servers and nodes of your kubeconfig's cluster.",
		Example: "  sheepctl cluster upgrade a,b,c\n" +
			"  sheepctl cluster upgrade --servers a,b,c --workers d,e\n" +
			"  sheepctl cluster upgrade -f cluster.yaml --from downloads --passphrase-file pass\n" +
			"  sheepctl cluster upgrade --ssh-user admin --dry-run",
	}
	o := overSSH(cmd, streams, func(ctx context.Context, o deploy.Options) (err error) {
		if len(o.Machines)+len(o.Servers)+len(o.Workers) > 0 {
			err = refuseClusterFlags(cmd)
		} else if u.ServerIDs, err = c.machines(ctx, &o.Spec); err != nil {
			err = fmt.Errorf("find the cluster's machines: %w; or name them with --servers and --workers", err)
		}
		if err != nil {
			return err
		}
		return deploy.Upgrade(ctx, o, u)
	})
	cmd.PreRunE = func(*cobra.Command, []string) (err error) { // while Ctrl-C still ends a prompt
		u.Backup = cmp.Or(u.Backup, time.Now().UTC().Format("shepherd-20060102-150405.backup"))
		if _, err := os.Lstat(u.Backup); err == nil {
			return fmt.Errorf("%s exists, and may be the only backup of the old version: give --backup another file name", u.Backup)
		}
		if !o.DryRun || pass.file != "" {
			u.Passphrase, err = pass.read(streams, true)
		}
		return err
	}
	pass.flags(cmd)
	f := cmd.Flags()
	f.BoolVar(&pass.none, "no-encryption", false, "Do not encrypt the backup, which holds the cluster's keys and Secrets")
	f.StringVar(&u.Backup, "backup", "", "New file for the backup (default: shepherd-DATE-TIME.backup in the current directory)")
	f.BoolVar(&u.AllowDowngrade, "allow-downgrade", false, "Install an older version; it must support the cluster's command level")
	return cmd
}

// machines fills in the addresses of the kubeconfig's cluster, and returns its servers' IDs.
func (c *clients) machines(ctx context.Context, spec *deploy.Spec) (ids []string, err error) {
	if c.absent != nil {
		return nil, c.absent
	}
	status, err := c.survey(ctx)
	if err != nil {
		return nil, err
	}
	for _, m := range status.Members {
		host, _, err := net.SplitHostPort(m.Address)
		if err != nil {
			return nil, err
		}
		ids, spec.Servers = append(ids, m.ID), append(spec.Servers, host)
	}
	config, err := c.flags.ToRESTConfig()
	if err != nil {
		return nil, err
	}
	client, err := coreclient.NewForConfig(config)
	if err != nil {
		return nil, err
	}
	nodes, err := client.Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	for _, node := range nodes.Items { // the upgrade warns of those without an address
		addresses := wire.AddressesOf(&node)
		if i := slices.IndexFunc(addresses, func(a corev1.NodeAddress) bool { return a.Type == corev1.NodeInternalIP }); i >= 0 {
			spec.Workers = append(spec.Workers, addresses[i].Address)
		}
	}
	return ids, nil
}
