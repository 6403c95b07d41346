package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/drill"
)

func newDrillCommand(c *clients, streams genericiooptions.IOStreams) *cobra.Command {
	cfg := drill.Config{Fault: drill.Transfer(), Interval: 4 * time.Millisecond, Progress: streams.Out}
	var kill, output string
	var killTimeout time.Duration
	cmd := &cobra.Command{
		Use:   "drill",
		Short: "Fail the leader under load, and verify that no write was lost",
		Long: "Lose the leader under load, and prove that nothing was lost.\n\n" +
			"Two writers per server create numbered ConfigMaps. Then leadership is transferred, or\n" +
			"--kill-command ends the leader. The report shows the gap: the longest time in which no\n" +
			"write was acknowledged. The exit code is 0 only if another server took over, writes\n" +
			"resumed, every surviving server has each acknowledged write exactly once, and no healthy\n" +
			"pod restarted. A kill is refused unless all servers are healthy and reach each other.\n\n" +
			"The command runs in a shell; LEADER and LEADER_ADDRESS name its victim.",
		Example: "  sheepctl drill\n  sheepctl drill --kill-command 'ssh \"$LEADER\" systemctl kill -s KILL shepherd-server'",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			if err := textOrJSON(output); err != nil {
				return err
			}
			if cfg.Before < 0 || cfg.After < 0 || killTimeout <= 0 {
				return errors.New("--before and --after must not be negative, and --kill-timeout must be positive")
			}
			if cmd.Flags().Changed("kill-command") {
				if strings.TrimSpace(kill) == "" {
					return errors.New("--kill-command is empty: give a command, or leave the flag out to transfer leadership")
				}
				cfg.Fault = drill.Command(kill, killTimeout, streams.ErrOut)
			}
			if cfg.Cluster, err = c.cluster(); err != nil {
				return err
			}
			if cfg.Namespace, _, err = c.flags.ToRawKubeConfigLoader().Namespace(); err != nil {
				return err
			}
			return runDrill(cmd.Context(), cfg, output, streams)
		},
	}
	f := cmd.Flags()
	f.StringVar(&kill, "kill-command", "", "Shell command that kills the leader; without it leadership is transferred")
	f.DurationVar(&killTimeout, "kill-timeout", 2*time.Minute, "Timeout for --kill-command")
	f.DurationVar(&cfg.Before, "before", 2*time.Second, "How long to write before the fault")
	f.DurationVar(&cfg.After, "after", 5*time.Second, "How long to write after the fault")
	f.BoolVar(&cfg.Keep, "keep", false, "Keep the ConfigMaps that were written")
	f.StringVarP(&output, "output", "o", "", "Output format: json, or empty for text")
	f.VisitAll(shareDurationParser)
	return cmd
}

func runDrill(ctx context.Context, cfg drill.Config, output string, streams genericiooptions.IOStreams) error {
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	// A second Ctrl-C ends the process. `timeout` and `sudo` can deliver the first one twice.
	context.AfterFunc(ctx, func() { time.AfterFunc(time.Second, stop) })
	// Ctrl-C also ends the reader in `sheepctl drill | tee`; the cleanup must survive that.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	if output != "" {
		cfg.Progress = streams.ErrOut
	}
	report, err := drill.Run(ctx, cfg)
	switch {
	case report == nil:
		return err
	case output != "":
		err = errors.Join(err, printJSON(streams.Out, report))
	default:
		_, failed := fmt.Fprint(streams.Out, report)
		err = errors.Join(err, failed)
	}
	return errors.Join(report.Err(), err)
}
