package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/backupcmd"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/session"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/upgrade"
)

func newUpgradeCommand(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	var pass backupcmd.PassphraseFlags
	var u upgrade.Options
	cmd := &cobra.Command{
		Use:   "upgrade [MACHINES | FILE]",
		Short: "Upgrade a cluster over SSH, one machine at a time",
		Long: "Upgrade a cluster over SSH to the programs beside this sheepctl, or to those of --from. It saves a\n" +
			"backup, then restarts the followers, the leader and the agents, one at a time. Pods keep running.\n" +
			"A stopped service is replaced and started too.\n" +
			"It stops at the first unhealthy machine, and continues there when you run it again.\n\n" +
			"MACHINES keep the roles that they have; list a server first.\n" +
			"Without machines or a file, it takes all machines of your kubeconfig's cluster.",
		Example: "  sheepctl cluster upgrade a,b,c\n" +
			"  sheepctl cluster upgrade --servers a,b,c --workers d,e\n" +
			"  sheepctl cluster upgrade -f cluster.yaml --from downloads --passphrase-file pass\n" +
			"  sheepctl cluster upgrade --ssh-user admin --dry-run",
	}
	o := overSSHToKnown(c, cmd, streams, func(ctx context.Context, o session.Options) error {
		return upgrade.Run(ctx, o, u)
	})
	cmd.PreRunE = func(*cobra.Command, []string) (err error) { // while Ctrl-C still ends a prompt
		u.Backup = cmp.Or(u.Backup, time.Now().UTC().Format("shepherd-20060102-150405.backup"))
		if _, err := os.Lstat(u.Backup); err == nil {
			return fmt.Errorf("%s exists, and may be the only backup of the old version: give --backup another file name", u.Backup)
		}
		if !o.DryRun || pass.File != "" {
			u.Passphrase, err = pass.Read(streams, true)
		}
		return err
	}
	pass.AddFlags(cmd)
	f := cmd.Flags()
	f.BoolVar(&pass.None, "no-encryption", false, "Do not encrypt the backup, which holds the cluster's keys and Secrets")
	f.StringVar(&u.Backup, "backup", "", "New file for the backup (default: shepherd-DATE-TIME.backup in the current directory)")
	f.BoolVar(&u.AllowDowngrade, "allow-downgrade", false, "Install an older version, unless it lacks the cluster's command level")
	return cmd
}
