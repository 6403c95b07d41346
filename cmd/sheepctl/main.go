// Command sheepctl is the client: kubectl's whole command tree, and the
// commands for what is Shepherd's own.
package main

import (
	"fmt"
	"os"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/component-base/cli"
	"k8s.io/component-base/version"
	"k8s.io/kubectl/pkg/cmd"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/backupcmd"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/envfile"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/manifest"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote/executor"
	_ "github.com/shepherd-project/shepherd/cmd/sheepctl/internal/startheap" // starts faster
)

func main() {
	if len(os.Args) > 1 && os.Args[1] == remote.Flag { // another sheepctl works on this machine
		cmdutil.CheckErr(executor.Main(os.Args[2:]))
		return
	}
	absent := useMachineKubeconfig(os.Args[1:])
	if err := cli.RunNoErrOutput(newCommand(absent, os.Args...)); err != nil {
		cmdutil.CheckErr(apiclient.ExplainUnknownPath(err)) // prints as kubectl does, and exits
	}
}

// newCommand makes the whole tree. absent is why there is no kubeconfig, or nil. args are
// those of the process: the user's preferences (kuberc) apply to them.
func newCommand(absent error, args ...string) *cobra.Command {
	streams := genericiooptions.IOStreams{In: os.Stdin, Out: os.Stdout, ErrOut: os.Stderr}
	flags := genericclioptions.NewConfigFlags(true).
		WithDiscoveryBurst(300).WithDiscoveryQPS(50).WithWarningPrinter(streams)
	c := apiclient.New(flags, absent)

	// Without kubectl's plug-ins: they are looked for before our own commands
	// are known.
	root := cmd.NewKubectlCommand(cmd.KubectlOptions{ConfigFlags: flags, IOStreams: streams, Arguments: args})
	manifest.CheckBefore(root, streams.ErrOut)
	envfile.CheckBefore(root, streams.ErrOut)
	noteVolumesBeforeDrain(c, root, streams.ErrOut)
	namePostmortemInLogs(c, root, streams.ErrOut)
	checkBeforeWaiting(c, root, streams)
	addFromToRun(c, root, streams)
	explainRollbacks()
	hideLibraryLogs(root)
	root.Use = "sheepctl"
	root.Version = version.Get().GitVersion
	root.Short = "sheepctl controls a Shepherd cluster"
	root.Long = "sheepctl controls a Shepherd cluster. It is kubectl, with every server of the kubeconfig\n" +
		"tried in turn, and with commands of its own, which are listed first.\n\n" +
		"Without --kubeconfig, KUBECONFIG and ~/.kube/config it uses the kubeconfig of this\n" +
		"machine's server, " + machineKubeconfig() + "."
	root.AddCommand(newClusterCommand(c, streams), newDrillCommand(c, streams), newImageCommand(c, streams), backupcmd.New(c, streams),
		newNetworkCommand(c, streams), newDoctorCommand(c, streams), newUICommand(c, streams), newPublishCommand(c, streams),
		newAccessCommand(c, streams))
	root.AddCommand(newPostmortemCommand(c, streams), newNotifyCommand(c, streams), newVolumeCommand(c, streams))
	root.AddCommand(newHistoryCommand(c, streams))
	if absent != nil {
		versionWithoutServer(root, absent)
	}
	groupHelp(root)
	suggestSubcommands(root)
	return root
}

// versionWithoutServer makes `version` tell the client's, where no server can be
// asked, and why none can.
func versionWithoutServer(root *cobra.Command, absent error) {
	cmd, _, err := root.Find([]string{"version"})
	if err != nil {
		return // kubectl has it
	}
	run := cmd.Run
	cmd.Run = func(cmd *cobra.Command, args []string) {
		if server := cmd.Flag("server"); server == nil || !server.Changed {
			cmdutil.CheckErr(cmd.Flags().Set("client", "true"))
			defer fmt.Fprintln(os.Stderr, "No server was contacted:", absent)
		}
		run(cmd, args)
	}
}
