package main

import (
	"cmp"
	"context"
	"math"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/backupcmd"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/clusterfile"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/restore"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/session"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/usage"
)

// rehearsalKubeconfig is in the working directory, where no client looks by itself.
const rehearsalKubeconfig = "rehearsal.kubeconfig"

func newRestoreCommand(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "restore BACKUP [MACHINES | FILE]",
		Short: "Restore a cluster from a backup over SSH, onto its old machines or blank ones",
		Long: "Restore a cluster from a backup over SSH. It checks the backup, its passphrase and all machines first.\n" +
			"Then it stops the old servers, sets their data aside, restores one server, and lets the other servers\n" +
			"and the workers join. Pods on old machines keep running. After an interruption, run it again.\n\n" +
			"Each blank machine takes the place of a lost one, in the order of the list: its roles, settings, labels,\n" +
			"taints, volumes and imported images. The command then waits for the workloads and sites of the backup,\n" +
			"and fails with a list of what is missing. Afterwards, run `sheepctl cluster confirm-restore`.\n\n" +
			"The restore is real, so it refuses while an unlisted server of the backup's cluster responds. To test a\n" +
			"backup on spare machines, give --rehearse. Any later restore onto those machines erases the rehearsal.\n\n" +
			"BACKUP is a file, s3://BUCKET/PREFIX[/NAME], or the name of a scheduled backup on one of the machines.\n" +
			"MACHINES are as for `sheepctl cluster up`. As many blank ones as the cluster had get the old roles.\n" +
			"Without MACHINES, it takes the machines that the backup describes, unless servers run there.",
		Example: "  sheepctl cluster restore cluster.backup a,b,c --passphrase-file pass\n" +
			"  sheepctl cluster restore cluster.backup -f cluster.yaml --passphrase-file pass --dry-run\n" +
			"  sheepctl cluster restore cluster.backup spare --passphrase-file pass --rehearse",
		Args: usage.AtLeastOne,
	}
	var source backupcmd.Source
	var names []string
	var options restore.Options
	o := overSSHToKnown(c, cmd, streams, func(ctx context.Context, o session.Options) error {
		return restore.Run(ctx, o, options)
	})
	askFirst(cmd, o)
	source.AddFlags(cmd)
	cmd.Flags().StringArrayVar(&o.Set, "set", nil, "KEY=VALUE: a setting of shepherd --help for the servers and all blank machines; can be repeated")
	cmd.Flags().BoolVar(&o.AddRemoved, "add-removed", false, addRemovedHelp)
	cmd.Flags().BoolVar(&options.Confirm, "confirm", false, "Confirm the restore too, as confirm-restore does, so that CSI volumes and floating IPs move")
	cmd.Flags().BoolVar(&options.Rehearse, "rehearse", false, "Test the backup on spare machines: make a cluster with a new ID and CA, which reaches nothing outside itself. Its kubeconfig is "+rehearsalKubeconfig+", or --kubeconfig")
	addVIPFlag(cmd, o)
	cmd.MarkFlagsMutuallyExclusive("rehearse", "confirm")
	cmd.MarkFlagsMutuallyExclusive("rehearse", "vip")
	restore := afterArguments(cmd, 1, &names)
	afterList := findArgAfterList(cmd.Flags())
	cmd.RunE = func(cmd *cobra.Command, args []string) error { // while Ctrl-C still ends a prompt
		if err := refuseClusterFlags(cmd); err != nil {
			return err
		}
		if err := refuseStrayMachine(args, *afterList, cmd.Flag("file").Value.String()); err != nil {
			return err
		}
		options.Kubeconfig, options.Origin = ownKubeconfig(c), args[0]
		if options.Rehearse {
			options.Kubeconfig = cmp.Or(*c.Flags.KubeConfig, rehearsalKubeconfig)
		}
		if _, err := os.Lstat(args[0]); err != nil && backup.IsName(args[0]) {
			if options.Name = args[0]; source.Passphrase.File != "" {
				if options.Passphrase, err = backup.LoadPassphrase(source.Passphrase.File); err != nil {
					return err
				}
			}
			return restore(cmd, args)
		}
		got, err := source.Fetch(cmd.Context(), nil, streams, args[0])
		if err != nil {
			return err
		}
		defer got.Remove()
		options.File, options.Passphrase, options.Origin = got.Path, got.Passphrase, got.Origin
		options.S3 = got.S3
		return got.Named(restore(cmd, args))
	}
	return cmd
}

// findArgAfterList returns where the parser puts the index of the first argument after the backup that directly
// follows the value of --servers or --workers. If there is none, the index is beyond the arguments.
func findArgAfterList(f *pflag.FlagSet) *int {
	index := math.MaxInt
	f.VisitAll(func(flag *pflag.Flag) {
		observed := observedValue{flag.Value, func() {
			if index < f.NArg() {
				return // found
			}
			index = math.MaxInt
			if f.NArg() > 0 && (flag.Name == "servers" || flag.Name == "workers") {
				index = f.NArg()
			}
		}}
		if list, ok := flag.Value.(pflag.SliceValue); ok {
			flag.Value = observedList{observed, list}
		} else {
			flag.Value = observed
		}
	})
	return &index
}

// observedList is an observedValue that still gives access to its list.
type observedList struct {
	observedValue
	pflag.SliceValue
}

// refuseStrayMachine refuses args[index], which follows the value of --servers or --workers, if it is one of
// several words that name machines. A cluster file or one whole list with commas may stand there. file is --file.
func refuseStrayMachine(args []string, index int, file string) error {
	if index >= len(args) {
		return nil
	}
	_, machines, err := clusterfile.SplitArgs(args[1:], file)
	isFile := len(machines) == 0
	isWholeList := len(machines) == 1 && strings.Contains(machines[0], ",")
	if err != nil || isFile || isWholeList {
		return err
	}
	return strayMachineError(args[index])
}
