// Command shepherd is the daemon: a server, an agent, or both. It turns flags,
// environment and file into the packages' configurations, wires them together,
// and stops them on a signal. It decides nothing else.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/spf13/pflag"

	"github.com/shepherd-project/shepherd/agent"
	"github.com/shepherd-project/shepherd/api/apiserver"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/pki"
)

const usage = `Shepherd runs containers on a cluster of machines that survives the loss of any of them.

Usage:
  shepherd --mode standalone                                      one machine, server and agent
  shepherd --mode server --bootstrap                              the first server of a cluster
  shepherd --mode server --join HOST:9876 --token-file FILE       an additional server
  shepherd --mode agent --join HOST:9876 --token-file FILE        a worker machine
  shepherd install [SETTINGS]                                     run any of the above as a systemd service; see install --help
  shepherd check [SETTINGS] [-o json]                             examine this machine before its first start
  shepherd cleanup [--data-dir DIR] [--run-dir DIR] [--cgroup-root NAME]
                                                                  stop all pods of this machine and clean up after them
  shepherd compact [--data-dir DIR]                               shrink the Raft log of this machine's stopped server
  shepherd recover [--data-dir DIR] [--accept-loss] [--accept-different-state]
                                                                  after permanent quorum loss: make this stopped server the only member
  shepherd version, or --version

Every server has the join tokens, /var/lib/shepherd/token/server and token/agent,
and the administrator's kubeconfig, /var/lib/shepherd/admin.kubeconfig.

Metrics for Prometheus: GET /metrics of every server, /api/v1/nodes/NAME/proxy/metrics for a
worker and its volumes, and /api/v1/nodes/NAME/proxy/metrics/cadvisor for container CPU and memory.

Each setting below can be given on the command line, in the environment (SHEPHERD_DATA_DIR for
--data-dir), or in the --config file (data-dir: /srv). Most clusters need only the everyday settings.
Write durations as 30s, 5m or 1d, and bytes as 512Mi or 2Gi. Commas separate the items of a list.
`

func main() {
	os.Exit(run(os.Args[1:], os.Environ(), os.Stdout, os.Stderr))
}

// run is main with its surroundings as arguments. It returns the exit code: 0
// for a clean stop, 1 for an error, 2 for a wrong command line.
func run(args, environ []string, stdout, stderr io.Writer) int {
	command := "run"
	if len(args) > 0 && !strings.HasPrefix(args[0], "-") {
		command, args = args[0], args[1:]
	}
	if slices.Contains(args, "--version") {
		command = "version"
	}
	s := newSettings()
	switch command {
	case "version":
		fmt.Fprintf(stdout, "shepherd %s (Kubernetes API %s.%s, %s, %s)\n", wire.ThisRelease(), apiserver.Version.Major, apiserver.Version.Minor, apiserver.Version.GoVersion, apiserver.Version.Platform)
		return 0
	case "help":
		return help(s, stdout)
	case "install":
		return installHost(args, stdout, stderr)
	case "check":
		return checkHost(s, args, environ, stdout, stderr)
	case "probe-vip":
		return probeVIP(args, stdout, stderr)
	case "run", "cleanup", "compact", "recover", "finish-shutdown":
	default:
		fmt.Fprintf(stderr, "shepherd: there is no command %q; %s\n", pki.HideTokens(command), explainCommand(command))
		return 2
	}
	output := &logWriter{out: stderr}
	defer output.flush(time.Second)
	var log io.Writer = output
	if isJournal(stderr, environ) {
		log = journalWriter{output}
		stderr = journalWriter{stderr}
	}
	if command != "run" {
		// They work on directories, whatever mode the file says.
		s.cleanup, s.configOptional = true, command == "cleanup"
		if err := s.flags.Set("mode", modeAgent); err != nil {
			fmt.Fprintln(stderr, "shepherd:", err)
			return 1
		}
	}
	if command == "recover" {
		s.groups[0].BoolVar(&s.acceptDifference, "accept-different-state", false, "recover: proceed even if this server's state has diverged from the majority; its objects may be wrong")
		s.groups[0].BoolVar(&s.acceptLoss, "accept-loss", false, "recover: keep the sound part of a corrupt log, and give up the later writes; refused while another server runs")
		s.flags.AddFlagSet(s.groups[0])
	}
	if err := s.load(args, environ); err != nil {
		if errors.Is(err, pflag.ErrHelp) {
			return help(s, stdout)
		}
		fmt.Fprintln(stderr, "shepherd:", strings.ReplaceAll(err.Error(), "\n", "\nshepherd: "))
		return 2
	}
	level := hclog.LevelFromString(s.LogLevel)
	logger := hclog.New(&hclog.LoggerOptions{Name: "shepherd", Level: level, Output: log, JSONFormat: s.LogJSON})
	output.onDrop = func(lines int) { logger.Warn("the log was blocked, and lines were dropped", "lines", lines) }
	if command == "run" {
		if err := s.checkFiles(logger); err != nil {
			fmt.Fprintln(stderr, "shepherd:", err)
			return 1
		}
	}
	if err := logLibraries(logger.Named("libraries")); err != nil {
		fmt.Fprintln(stderr, "shepherd:", err)
		return 1
	}
	s.tellOld(logger)
	for _, warning := range s.warnings {
		logger.Warn(warning.String())
	}
	ctx, stop := stopOnSignal(logger)
	defer stop()
	var err error
	switch command {
	case "cleanup":
		err = cleanup(ctx, s, logger)
	case "finish-shutdown": // the help omits it, because only systemd runs it
		err = agent.FinishShutdown(ctx, s.stoppedAgent(logger))
	case "compact":
		err = compact(s, stdout)
	case "recover":
		err = recoverServer(ctx, s, logger, stdout)
	default:
		err = runDaemon(ctx, s, logger)
	}
	if err != nil {
		// Once more without the log's dressing: this is what a person reads.
		fmt.Fprintln(stderr, "shepherd:", err)
		return 1
	}
	return 0
}

func help(s *settings, stdout io.Writer) int {
	fmt.Fprint(stdout, usage)
	for _, group := range s.groups {
		fmt.Fprintf(stdout, "\n%s:\n%s", group.Name(), group.FlagUsagesWrapped(110))
	}
	return 0
}

// stopOnSignal returns a context that ends with the first SIGTERM or SIGINT.
// The second ends the process.
func stopOnSignal(logger hclog.Logger) (context.Context, func()) {
	ctx, cancel := context.WithCancel(context.Background())
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT)
	over := make(chan struct{})
	go func() {
		for n := 0; ; n++ {
			select {
			case sig := <-signals:
				if n > 0 {
					logger.Error("second signal: exit without waiting", "signal", sig)
					os.Exit(1)
				}
				logger.Info("stopping", "signal", sig)
				cancel()
			case <-over:
				return
			}
		}
	}()
	return ctx, func() {
		signal.Stop(signals)
		close(over)
		cancel()
	}
}
