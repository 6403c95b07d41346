package main

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/term"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/shepherd-project/shepherd/cmd/internal/setting"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/clusterfile"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/session"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/up"
)

func newUpCommand(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "up [MACHINES | FILE]",
		Short: "Create a cluster over SSH, add machines to it, or change its settings",
		Long: "Create a cluster over SSH, or add machines to one. It checks all machines, installs Shepherd as\n" +
			"systemd services, joins them, and adds the cluster to your kubeconfig (or to --kubeconfig).\n" +
			"It uses your ssh and its configuration, and needs root or sudo without a password.\n\n" +
			"MACHINES are [USER@]HOST[:SSH-PORT], separated by commas or spaces. All run pods, and the first\n" +
			"three are servers too; of one or two, only the first. To choose the roles, use --servers and --workers.\n" +
			"A server without pods stays one. Without servers or a file, it works on your kubeconfig's cluster.\n\n" +
			"With --vip, the API and all sites get one address, which moves to a machine that works. It can be added\n" +
			"to a running cluster, whose servers then restart one at a time.\n\n" +
			"It can be repeated: machines that have joined are kept, and those of another cluster are refused.\n\n" +
			"With a cluster file, machines that have joined get its settings. The difference is shown and checked,\n" +
			"and then one service at a time restarts. One that does not come back gets its earlier settings again.\n" +
			"The file gets the cluster's revision as a comment, and is refused if the cluster has changed since.\n" +
			"`sheepctl cluster describe` prints the current file.",
		Example: "  sheepctl cluster up a,b,c --vip 10.0.0.50             # three servers that also run pods\n" +
			"  sheepctl cluster up --servers a,b,c --workers d,e     # servers without pods\n" +
			"  sheepctl cluster up --workers admin@f                 # add a worker, with the settings of the others\n" +
			"  sheepctl cluster up -f cluster.yaml --dry-run         # show what would change",
	}
	o := overSSHToKnown(c, cmd, streams, func(ctx context.Context, o session.Options) error {
		return up.Run(ctx, o, ownKubeconfig(c))
	})
	cmd.Flags().StringArrayVar(&o.Set, "set", nil, "KEY=VALUE: a setting of shepherd --help for all new machines, or in place of the value in a cluster file; can be repeated")
	cmd.Flags().BoolVar(&o.AddRemoved, "add-removed", false, addRemovedHelp)
	addVIPFlag(cmd, o)
	askFirst(cmd, o)
	return cmd
}

// addVIPFlag defines --vip as --set vip=IP. It refuses an empty value, which would remove the VIP.
// The value joins those of --set after all flags are parsed, because the first --set replaces the list.
func addVIPFlag(cmd *cobra.Command, o *session.Options) {
	var given []string
	cmd.Flags().Func("vip", "An unused `IP` of the machines' subnet, at which the API and all sites survive the loss of a machine; the cluster keeps it", func(text string) error {
		ip, err := setting.ParseVIP(text)
		if err == nil {
			given = append(given, "vip="+ip.String())
		}
		return err
	})
	cmd.PreRunE = func(*cobra.Command, []string) error {
		for _, pair := range given {
			i := slices.IndexFunc(o.Set, func(other string) bool { return strings.HasPrefix(other, "vip=") })
			if i < 0 {
				o.Set = append(o.Set, pair)
			} else if o.Set[i] != pair {
				return fmt.Errorf("the VIP is given twice, as %q and %q: give one --vip", o.Set[i], pair)
			}
		}
		return nil
	}
}

const addRemovedHelp = "Add the machines of the cluster file that were removed from the cluster; without it they are left out"

// ownKubeconfig is the file that gets a cluster's entries.
func ownKubeconfig(c *apiclient.Client) string {
	path := clientcmd.NewDefaultPathOptions().GetDefaultFilename()
	if path == machineKubeconfig() { // which its server rewrites
		path = clientcmd.RecommendedHomeFile
	}
	return cmp.Or(*c.Flags.KubeConfig, path)
}

// refuseClusterFlags catches kubectl's flags that look like ours and would be ignored.
func refuseClusterFlags(cmd *cobra.Command) error {
	for name, instead := range map[string]string{"server": "--servers", "user": "--ssh-user", "context": "--servers alone", "cluster": "--servers alone"} {
		if cmd.Flags().Changed(name) {
			return fmt.Errorf("--%s does not apply to machines reached over SSH: use %s", name, instead)
		}
	}
	return nil
}

// overSSH gives a command the flags and the file that describe machines.
func overSSH(cmd *cobra.Command, streams genericiooptions.IOStreams, run func(context.Context, session.Options) error) *session.Options {
	o := &session.Options{Out: streams.Out, Operation: cmd.Name()}
	f := cmd.Flags()
	file := f.StringP("file", "f", "", "YAML file with machines, servers, workers, vip, ssh-user, ssh-key, ssh-config, from and settings; flags override it")
	f.StringArrayVar(&o.Servers, "servers", nil, "Comma-separated server machines, each [USER@]HOST[:SSH-PORT] or a Host of your ssh configuration")
	f.StringArrayVar(&o.Workers, "workers", nil, "Comma-separated machines that run pods; they may be servers too")
	f.StringVar(&o.SSHUser, "ssh-user", "", "SSH user for machines without USER@")
	f.StringVar(&o.SSHKey, "ssh-key", "", "SSH private key file")
	f.StringVar(&o.SSHConfig, "ssh-config", "", "SSH configuration file to use instead of ~/.ssh/config")
	f.BoolVar(&o.AcceptNewHostKeys, "accept-new-host-keys", false, "Trust and save the host keys of unknown machines; changed keys are still refused")
	f.StringVar(&o.From, "from", "", "Release archive, directory of release files, or directory with the Linux programs (default: that of sheepctl)")
	f.BoolVar(&o.DryRun, "dry-run", false, "Check the machines with a temporary copy of the programs, print the plan, and install nothing")
	f.DurationVar(&o.Timeout, "timeout", 5*time.Minute, "Timeout for each machine to become healthy")
	f.VisitAll(shareDurationParser)
	leading := math.MaxInt // the arguments before the first list of a role
	for _, flag := range []*pflag.Flag{f.Lookup("servers"), f.Lookup("workers")} {
		flag.Value = observedValue{flag.Value, func() { leading = min(leading, f.NArg()) }}
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if len(args) > leading {
			return strayMachineError(args[leading])
		}
		if *file, o.Machines, err = clusterfile.SplitArgs(args, *file); err != nil {
			return err
		}
		if *file != "" {
			if err := o.Load(*file); err != nil {
				return err
			}
		}
		if home, err := os.UserHomeDir(); err == nil { // without one, only the machines keep the evidence
			o.StateDir = filepath.Join(home, ".local", "state", "shepherd")
		}
		o.Interactive = term.IsTerminal(int(os.Stdin.Fd()))
		ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
		defer stop()
		context.AfterFunc(ctx, stop) // a second signal skips the cleanup
		if !slices.Contains(readOnlyCommands, cmd.Name()) {
			o.Note = beginNote(cmd)
		}
		return run(ctx, *o)
	}
	return o
}

// strayMachineError refuses the e of "--workers d e". It was meant as a worker, and must not become a server.
func strayMachineError(arg string) error {
	return fmt.Errorf("unexpected argument %q: separate the machines of --servers and --workers with commas and no spaces; "+
		"other machines or a file go before these flags", arg)
}

// observedValue calls onSet when its flag is parsed.
type observedValue struct {
	pflag.Value
	onSet func()
}

func (v observedValue) Set(text string) error {
	v.onSet()
	return v.Value.Set(text)
}
