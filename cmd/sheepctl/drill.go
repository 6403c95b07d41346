package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/rest"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/drill"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/printing"
)

const drillHelp = `Cause a fault under load, and prove that nothing was lost.

Clients of every server write, read and watch ConfigMaps while the fault happens. The exit code is 0
only if every server has each acknowledged write exactly once, the history is linearizable, no watch
missed an event, no probe failed, no healthy pod restarted, and the cluster recovered. A drill checks
its own writes, and not the applications' data.

This machine also requests every published site by its name, and the kubeconfig's address as kubectl
would, unless --probe names URLs. One that worked before must be back while the fault still lasts.

The victim causes the fault itself, and ends it even if sheepctl dies. A fault is refused if it could
cost the quorum, or if nothing would restart the process.

--kill-command runs in a shell instead; LEADER and LEADER_ADDRESS name its victim.

Faults:`

// drillOptions are the flags of `sheepctl drill`.
type drillOptions struct {
	drill.Config
	fault, kill, output, report string
	killTimeout                 time.Duration
	probeKubeconfig             bool
}

func newDrillCommand(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	o := &drillOptions{Config: drill.DefaultConfig()}
	cmd := &cobra.Command{
		Use:   "drill",
		Short: "Cause a fault under load, and prove that nothing was lost",
		Long:  drillHelp,
		Example: "  sheepctl drill --all --report drill.html\n" +
			"  sheepctl drill --fault kill --report drill.html\n" +
			"  sheepctl drill --fault hang --rounds 5 --max-gap 1s --probe http://shop.example.com/healthz -o json\n" +
			"  sheepctl drill --fault unplug --probe http://shop.example.com/healthz --max-probe-gap 2s\n" +
			"  sheepctl drill --kill-command 'ssh \"$LEADER\" systemctl kill -s KILL shepherd-server'",
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 0 {
				return o.refuse(explainDrillArgument(args[0]), streams.Out)
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, _ []string) error {
			err := o.complete(cmd.Flags(), streams)
			if err == nil {
				o.Cluster, err = c.Cluster()
			}
			if err == nil && o.probeKubeconfig {
				o.Kubeconfig, err = c.Flags.ToRawKubeConfigLoader().ClientConfig()
			}
			if err == nil {
				o.Namespace, _, err = c.Flags.ToRawKubeConfigLoader().Namespace()
			}
			if err != nil {
				return o.refuse(err, streams.Out)
			}
			return o.run(cmd.Context(), c, streams)
		},
	}
	cmd.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		o.findOutputs(os.Args[1:])
		if cmd.HasParent() {
			err = cmd.Parent().FlagErrorFunc()(cmd, err)
		}
		return o.refuse(err, streams.Out)
	})
	for _, fault := range drill.Faults() {
		cmd.Long += fmt.Sprintf("\n  %-11s %s", fault.Name, fault.Description)
	}
	f := cmd.Flags()
	f.StringVar(&o.fault, "fault", o.Fault.Name, "The fault: transfer, kill, hang, isolate, cut-link, stall-disk, worker, unplug or freeze")
	f.BoolVar(&o.All, "all", false, "Lose each machine in turn, by --fault unplug (the default here) or freeze; stop at the first failure")
	f.DurationVar(&o.FaultDuration, "fault-duration", 0, "When the fault ends by itself, from 1s to 10m (default: 5s; for unplug and freeze, 15s; for worker, until the node is NotReady)")
	f.StringVar(&o.Node, "node", "", "Victim of --fault worker, unplug or freeze; for the last two, a node or a server (default: a node without fenced pods: for worker the busiest, else the leader's)")
	f.IntVar(&o.Rounds, "rounds", o.Rounds, "Number of rounds; the drill stops at the first that fails")
	f.StringArrayVar(&o.Probes, "probe", nil,
		"URL, or tcp://HOST:PORT, that must respond to this machine throughout the drill; can be repeated")
	f.BoolVar(&o.Sites, "probe-sites", true, "Probe the hosts of all Ingresses and HTTPRoutes; with --probe, only if this flag is given")
	f.BoolVar(&o.probeKubeconfig, "probe-kubeconfig", true, "Probe the kubeconfig's address, without failover; with --probe, only if this flag is given")
	f.StringVar(&o.PodImage, "pod-image", "", "Image for measuring the time until a new pod runs (default: registry.k8s.io/pause, if all nodes have it)")
	f.DurationVar(&o.MaxGap, "max-gap", 0, "Fail if writes or reads pause for longer (default: no limit)")
	f.DurationVar(&o.MaxProbeGap, "max-probe-gap", 0, "Fail if anything that is probed does not respond for longer (default, for --probe URLs only: --max-gap; else 5s for unplug and freeze, where requests may fail for that long)")
	f.DurationVar(&o.HealTimeout, "heal-timeout", o.HealTimeout, "How long the victim may take to be healthy after the fault has ended")
	f.StringVar(&o.report, "report", "", "Also write the report, with a timeline, to this HTML file")
	f.StringVar(&o.kill, "kill-command", "", "Shell command that kills the leader, instead of --fault")
	f.DurationVar(&o.killTimeout, "kill-timeout", 2*time.Minute, "Timeout for --kill-command")
	f.DurationVar(&o.Before, "before", o.Before, "How long to write before the fault")
	f.DurationVar(&o.After, "after", o.After, "How long to write after the fault, at least")
	f.DurationVar(&o.Interval, "interval", o.Interval, "Shortest time between two requests of each writer, and to each site, from 4ms to 1s; raise it if the load makes a slow server unhealthy")
	f.BoolVar(&o.Keep, "keep", false, "Keep the ConfigMaps that were written")
	f.StringVarP(&o.output, "output", "o", "", "Output format: json, or empty for text")
	f.VisitAll(shareDurationParser)
	return cmd
}

// explainDrillArgument returns the error for an argument, which is most likely meant as the fault.
func explainDrillArgument(arg string) error {
	if _, err := drill.ParseFault(arg); err != nil {
		return fmt.Errorf("drill takes no arguments, and --fault chooses the fault; %w", err)
	}
	return fmt.Errorf("drill takes no arguments: write `--fault %s` in place of %[1]q", arg)
}

// checkGap refuses a limit that the clients' own pauses could exceed. A limit of 0 is none.
func (o *drillOptions) checkGap(flag string, limit time.Duration) error {
	least := 4 * o.Interval // a reader pauses for two intervals, and one failed request to a site counts as two
	if limit == 0 || limit >= least {
		return nil
	}
	return fmt.Errorf("the gaps include the clients' pauses: raise --%s to %v, or lower --interval", flag, least)
}

// complete checks all input before the cluster is touched.
func (o *drillOptions) complete(f *pflag.FlagSet, streams genericiooptions.IOStreams) (err error) {
	for name, value := range map[string]string{"kill-command": o.kill, "report": o.report, "node": o.Node, "pod-image": o.PodImage} {
		if f.Changed(name) && strings.TrimSpace(value) == "" {
			return fmt.Errorf("--%s is empty: give a value, or leave the flag out", name)
		}
	}
	for name, value := range map[string]time.Duration{"kill-timeout": o.killTimeout, "max-gap": o.MaxGap, "max-probe-gap": o.MaxProbeGap, "fault-duration": o.FaultDuration, "heal-timeout": o.HealTimeout} {
		if f.Changed(name) && value <= 0 {
			return fmt.Errorf("--%s must be positive", name)
		}
	}
	if f.Changed("interval") {
		if err := cmp.Or(o.checkGap("max-gap", o.MaxGap), o.checkGap("max-probe-gap", o.MaxProbeGap)); err != nil {
			return err
		}
	}
	if len(o.Probes) > 0 {
		o.Sites, o.probeKubeconfig = o.Sites && f.Changed("probe-sites"), o.probeKubeconfig && f.Changed("probe-kubeconfig")
	}
	if o.probeKubeconfig {
		o.Kubeconfig = &rest.Config{} // for Validate; it is read afterwards
	}
	if o.All && !f.Changed("fault") {
		o.fault = wire.FaultUnplug
	}
	switch {
	case o.Rounds == 0:
		return fmt.Errorf("--rounds must be from 1 to %d", drill.MaxRounds)
	case o.kill == "":
		o.Fault, err = drill.ParseFault(o.fault)
	case f.Changed("fault"):
		return errors.New("--fault and --kill-command exclude each other: give one of them")
	default:
		o.fault, o.Fault = "kill-command", drill.Command(o.kill, o.killTimeout, streams.ErrOut)
	}
	if o.Progress = streams.Out; o.output != "" {
		o.Progress = streams.ErrOut
	}
	if err := cmp.Or(err, printing.CheckTextOrJSON(o.output), o.Validate()); err != nil || o.report == "" {
		return err
	}
	return saveDrillReport(o.report, nil)
}

func (o *drillOptions) run(ctx context.Context, c *apiclient.Client, streams genericiooptions.IOStreams) error {
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	// A second Ctrl-C ends the process. `timeout` and `sudo` can deliver the first one twice.
	context.AfterFunc(ctx, func() { time.AfterFunc(time.Second, stop) })
	// Ctrl-C also ends the reader in `sheepctl drill | tee`; the cleanup must survive that.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	if o.report != "" { // in case this process is killed
		if err := saveDrillReport(o.report, drill.Unfinished(o.fault, errors.New("the drill is still running, or was killed"))); err != nil {
			return o.refuse(err, streams.Out)
		}
	}
	endQuiet := quietForDrill(ctx, c, streams.ErrOut)
	report, err := drill.RunAndRecord(ctx, o.Config, streams.ErrOut)
	if report != nil && ctx.Err() == nil {
		endQuiet(report.ErrForOutside())
	} else {
		endQuiet(nil)
	}
	if report == nil {
		report = drill.Unfinished(o.fault, err)
	} else if err = errors.Join(report.Err(), err); o.output == "" {
		_, failed := fmt.Fprint(streams.Out, report)
		err = errors.Join(err, failed)
	}
	if o.output != "" {
		err = errors.Join(err, printing.JSON(streams.Out, report))
	}
	if o.report != "" {
		if failed := saveDrillReport(o.report, report); failed != nil {
			return errors.Join(err, failed)
		}
		fmt.Fprintf(o.Progress, "%-17s %s\n", "report", o.report)
	}
	return err
}
