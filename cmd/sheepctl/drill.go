package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/shepherd-project/shepherd/api/atomicfile"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/drill"
)

const drillHelp = `Cause a fault under load, and prove that nothing was lost.

Clients of every server write, read and watch ConfigMaps while the fault happens. The exit code is 0
only if every server has each acknowledged write exactly once, the history is linearizable, no watch
missed an event, no probe failed, no healthy pod restarted, and the cluster recovered.

The victim causes the fault itself, and ends it even if sheepctl dies. A fault is refused if it could
cost the quorum, or if nothing would restart the process.

--kill-command runs in a shell instead; LEADER and LEADER_ADDRESS name its victim.

Faults:`

// drillOptions are the flags of `sheepctl drill`.
type drillOptions struct {
	drill.Config
	fault, kill, output, report string
	killTimeout                 time.Duration
}

func newDrillCommand(c *clients, streams genericiooptions.IOStreams) *cobra.Command {
	o := &drillOptions{Config: drill.DefaultConfig()}
	cmd := &cobra.Command{
		Use:   "drill",
		Short: "Cause a fault under load, and prove that nothing was lost",
		Long:  drillHelp,
		Example: "  sheepctl drill --fault kill --report drill.html\n" +
			"  sheepctl drill --fault hang --rounds 5 --max-gap 1s --probe http://shop.example.com/healthz -o json\n" +
			"  sheepctl drill --kill-command 'ssh \"$LEADER\" systemctl kill -s KILL shepherd-server'",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			if err := o.complete(cmd.Flags(), streams); err != nil {
				return err
			}
			if o.Cluster, err = c.cluster(); err != nil {
				return err
			}
			if o.Namespace, _, err = c.flags.ToRawKubeConfigLoader().Namespace(); err != nil {
				return err
			}
			return o.run(cmd.Context(), streams)
		},
	}
	for _, fault := range drill.Faults() {
		cmd.Long += fmt.Sprintf("\n  %-11s %s", fault.Name, fault.Description)
	}
	f := cmd.Flags()
	f.StringVar(&o.fault, "fault", o.Fault.Name, "The fault: transfer, kill, hang, isolate, cut-link, stall-disk or worker")
	f.DurationVar(&o.FaultDuration, "fault-duration", 0, "When the fault ends by itself, from 1s to 10m (default: 5s; for worker, until the node is NotReady)")
	f.StringVar(&o.Node, "node", "", "Victim of --fault worker (default: the node with the most pods and no fenced pod)")
	f.IntVar(&o.Rounds, "rounds", o.Rounds, "Number of rounds; the drill stops at the first that fails")
	f.StringArrayVar(&o.Probes, "probe", nil, "URL that must respond to this machine throughout the drill; can be repeated")
	f.StringVar(&o.PodImage, "pod-image", "", "Image for measuring the time until a new pod runs (default: registry.k8s.io/pause, if all nodes have it)")
	f.DurationVar(&o.MaxGap, "max-gap", 0, "Fail if writes or reads pause for longer (default: no limit)")
	f.DurationVar(&o.HealTimeout, "heal-timeout", o.HealTimeout, "How long the victim may take to be healthy after the fault has ended")
	f.StringVar(&o.report, "report", "", "Also write the report, with a timeline, to this HTML file")
	f.StringVar(&o.kill, "kill-command", "", "Shell command that kills the leader, instead of --fault")
	f.DurationVar(&o.killTimeout, "kill-timeout", 2*time.Minute, "Timeout for --kill-command")
	f.DurationVar(&o.Before, "before", o.Before, "How long to write before the fault")
	f.DurationVar(&o.After, "after", o.After, "How long to write after the fault, at least")
	f.BoolVar(&o.Keep, "keep", false, "Keep the ConfigMaps that were written")
	f.StringVarP(&o.output, "output", "o", "", "Output format: json, or empty for text")
	f.VisitAll(shareDurationParser)
	return cmd
}

// complete checks all input before the cluster is touched.
func (o *drillOptions) complete(f *pflag.FlagSet, streams genericiooptions.IOStreams) (err error) {
	for name, value := range map[string]string{"kill-command": o.kill, "report": o.report, "node": o.Node, "pod-image": o.PodImage} {
		if f.Changed(name) && strings.TrimSpace(value) == "" {
			return fmt.Errorf("--%s is empty: give a value, or leave the flag out", name)
		}
	}
	for name, value := range map[string]time.Duration{"kill-timeout": o.killTimeout, "max-gap": o.MaxGap, "fault-duration": o.FaultDuration, "heal-timeout": o.HealTimeout} {
		if f.Changed(name) && value <= 0 {
			return fmt.Errorf("--%s must be positive", name)
		}
	}
	switch {
	case o.Rounds == 0:
		return fmt.Errorf("--rounds must be from 1 to %d", drill.MaxRounds)
	case o.kill == "":
		o.Fault, err = drill.ParseFault(o.fault)
	case f.Changed("fault"):
		return errors.New("--fault and --kill-command exclude each other: give one of them")
	default:
		o.Fault = drill.Command(o.kill, o.killTimeout, streams.ErrOut)
	}
	if o.Progress = streams.Out; o.output != "" {
		o.Progress = streams.ErrOut
	}
	if err := cmp.Or(err, textOrJSON(o.output), o.Validate()); err != nil || o.report == "" {
		return err
	}
	return saveDrillReport(o.report, nil)
}

// saveDrillReport replaces the file atomically. Without a report it only checks that it could.
func saveDrillReport(path string, report *drill.Report) (err error) {
	if target, err := filepath.EvalSymlinks(path); err == nil {
		path = target
	}
	if info, err := os.Lstat(path); path == "-" || err == nil && !info.Mode().IsRegular() {
		return fmt.Errorf("--report %s is not a regular file: give a name such as drill.html", path)
	}
	file, err := atomicfile.Create(path, 0o666)
	if err != nil {
		return fmt.Errorf("--report %s cannot be written: %w", path, errors.Unwrap(err))
	}
	defer func() { err = errors.Join(err, file.Discard()) }()
	if report == nil {
		return nil
	}
	if err = report.WriteHTML(file); err == nil {
		err = file.Commit()
	}
	if err != nil {
		return fmt.Errorf("write the report %s: %w", path, err)
	}
	return nil
}

func (o *drillOptions) run(ctx context.Context, streams genericiooptions.IOStreams) error {
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	// A second Ctrl-C ends the process. `timeout` and `sudo` can deliver the first one twice.
	context.AfterFunc(ctx, func() { time.AfterFunc(time.Second, stop) })
	// Ctrl-C also ends the reader in `sheepctl drill | tee`; the cleanup must survive that.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	report, err := drill.Run(ctx, o.Config)
	switch {
	case report == nil:
		return err
	case o.output != "":
		err = errors.Join(err, printJSON(streams.Out, report))
	default:
		_, failed := fmt.Fprint(streams.Out, report)
		err = errors.Join(err, failed)
	}
	if o.report != "" {
		if failed := saveDrillReport(o.report, report); failed != nil {
			return errors.Join(report.Err(), err, failed)
		}
		fmt.Fprintf(o.Progress, "%-17s %s\n", "report", o.report)
	}
	return errors.Join(report.Err(), err)
}
