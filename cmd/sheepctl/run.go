package main

import (
	"errors"
	"fmt"
	"os"
	"os/signal"
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/cli-runtime/pkg/printers"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/runfrom"
)

const runFromExample = `
  # Run a migration once, with the environment, volumes and service account of the Deployment web, and its next image
  sheepctl run migrate --from deployment/web --image shop:2 -- ./manage.py migrate

  # Open a console
  sheepctl run console --from deployment/web -it -- ./manage.py shell`

// flagsWithFrom are those of kubectl's run that --from honours. It does what --rm and --command ask for anyway.
var flagsWithFrom = []string{"from", "image", "env", "stdin", "tty", "quiet", "pod-running-timeout", "rm", "command"}

// addFromToRun gives kubectl's run the flag --from.
func addFromToRun(c *apiclient.Client, root *cobra.Command, streams genericiooptions.IOStreams) {
	command, _, err := root.Find([]string{"run"})
	if err != nil {
		return // kubectl has it
	}
	from := command.Flags().String("from", "",
		"A Deployment, as deployment/NAME. The command after -- runs once in a copy of its pod, and its exit code is returned.")
	command.Example += "\n" + runFromExample
	delete(command.Flag("image").Annotations, cobra.BashCompOneRequiredFlag) // kubectl checks it again
	kubectls := command.Run
	command.Run = func(cmd *cobra.Command, args []string) {
		if !cmd.Flag("from").Changed {
			kubectls(cmd, args)
			return
		}
		request, err := runRequest(c, cmd, args, *from, streams)
		cmdutil.CheckErr(err)
		config, err := c.Flags.ToRESTConfig()
		cmdutil.CheckErr(err)
		ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt)
		defer stop()
		cmdutil.CheckErr(runfrom.Run(ctx, config, request, streams))
	}
}

func runRequest(c *apiclient.Client, cmd *cobra.Command, args []string, from string, streams genericiooptions.IOStreams) (
	r runfrom.Request, err error,
) {
	if cmd.ArgsLenAtDash() != 1 || len(args) < 2 {
		return r, errors.New("give a name for the pod and a command, as in: sheepctl run NAME --from deployment/web -- COMMAND")
	}
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		asksForNoRestart := f.Name == "restart" && f.Value.String() == "Never"
		if f.Changed && !slices.Contains(flagsWithFrom, f.Name) && !asksForNoRestart {
			err = fmt.Errorf("--%s does not work with --from, which takes the pod from the template; leave it out", f.Name)
		}
	})
	if err != nil {
		return r, err
	}
	r = runfrom.Request{
		Name: args[0], Command: args[1:], From: from,
		Image: cmdutil.GetFlagString(cmd, "image"), Env: cmdutil.GetFlagStringArray(cmd, "env"),
		Stdin: cmdutil.GetFlagBool(cmd, "stdin"), TTY: cmdutil.GetFlagBool(cmd, "tty"), Quiet: cmdutil.GetFlagBool(cmd, "quiet"),
	}
	if cmd.Flag("image").Changed && r.Image == "" {
		return r, errors.New("--image is empty; name an image, or leave the flag out to run the Deployment's own")
	}
	if r.TTY && !r.Stdin {
		return r, errors.New("-t needs -i; use -it")
	}
	r.TTY = r.TTY && printers.IsTerminal(streams.In) // as in a CI job
	if r.StartTimeout, err = cmdutil.GetPodRunningTimeoutFlag(cmd); err != nil {
		return r, err
	}
	r.Namespace, _, err = c.Flags.ToRawKubeConfigLoader().Namespace()
	return r, err
}
