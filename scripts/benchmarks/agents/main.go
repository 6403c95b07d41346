// Command agents puts many simulated agents on a cluster of real servers and
// measures what they cost it: the leader's processor time, what the servers
// log, elections, nodes declared dead, and the rate of requests when the leader
// is killed. An agent here is the real one's client (agent/upstream: its pool of
// servers, its connections and pings) with its loops: heartbeats, its Node, and a
// list and a watch of the pods bound to it. Machines and pods it has none.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/harness"
	"github.com/shepherd-project/shepherd/scripts/daemons"
)

// bench is one run. It is used by one goroutine.
type bench struct {
	bin, dir              string
	size, agents, burners int
	every, length, settle time.Duration
	reconnect, watch      bool
	kill, precede         bool

	cluster harness.Cluster
	burning []*daemons.Daemon
	fleet   *fleet
}

const usage = `Usage: agents [flags]

Starts servers on this machine, joins simulated agents, waits until all of them
send heartbeats, and measures for a while. Every second is printed; the last lines sum
up, and the exit code is 1 if an election was held that -kill did not cause, a
node was declared dead, or (with -kill) the herd exceeded its limits.

  agents                            5,000 agents: what heartbeats cost the leader
  agents -reconnect -burn 2 -for 10m
                                    every third heartbeat over a new connection, all CPUs busy
  agents -agents 500 -kill          the leader is killed: how large is the herd?

Flags:
`

func main() {
	b := &bench{}
	flag.StringVar(&b.bin, "bin", "bin/shepherd", "path of the shepherd binary")
	flag.StringVar(&b.dir, "dir", "", "where the servers keep their data and logs (default: a temporary directory)")
	flag.IntVar(&b.size, "servers", 3, "how many servers")
	flag.IntVar(&b.agents, "agents", 5000, "how many agents")
	flag.DurationVar(&b.every, "every", 10*time.Second, "interval between heartbeats of one agent")
	flag.DurationVar(&b.length, "for", time.Minute, "how long to measure")
	flag.DurationVar(&b.settle, "settle", 20*time.Second, "settling time before the measurement, after all agents have connected")
	flag.BoolVar(&b.reconnect, "reconnect", false, "once all have connected, send every third heartbeat over a new connection")
	flag.BoolVar(&b.watch, "watch", true, "list and watch the pods of each agent's node")
	flag.BoolVar(&b.kill, "kill", false, "kill the leader after a third of the time")
	flag.BoolVar(&b.precede, "precedence", os.Geteuid() == 0, "start the servers with the scheduling priority that their systemd unit gives them; with -burn, the agents get it too")
	flag.IntVar(&b.burners, "burn", 0, "number of busy-loop processes that compete for CPU")
	flag.Usage = func() {
		fmt.Fprint(flag.CommandLine.Output(), usage)
		flag.PrintDefaults()
	}
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	if err := b.run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "agents:", err)
		os.Exit(1)
	}
}

func (b *bench) run(ctx context.Context) (err error) {
	if flag.NArg() > 0 || b.size < 1 || b.agents < 1 || b.every <= 0 || b.length < 3*time.Second {
		return errors.New("servers, agents and times must be positive, -for at least 3s, and there are no arguments; see -help")
	}
	if b.dir == "" {
		if b.dir, err = os.MkdirTemp("", "agents-"); err != nil {
			return err
		}
		defer os.RemoveAll(b.dir)
	} else if err := os.MkdirAll(b.dir, 0o700); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer func() {
		cancel()
		if b.fleet != nil {
			b.fleet.wait()
		}
		err = errors.Join(err, daemons.KillAll(b.burning), b.cluster.Stop())
	}()
	if err := b.startAll(ctx); err != nil {
		return err
	}
	if err := b.join(ctx); err != nil {
		return err
	}
	b.fleet.reconnect.Store(b.reconnect)
	if b.burning, err = daemons.Burn(b.burners); err != nil {
		return err
	}
	if b.precede && b.burners > 0 {
		if err := precedeBurners(); err != nil {
			return fmt.Errorf("raise the priority of the agents: %w", err)
		}
	}
	return b.measure(ctx)
}

// join starts the agents and waits until each has a Node and was heard.
func (b *bench) join(ctx context.Context) (err error) {
	begun := time.Now()
	if b.fleet, err = newFleet(b); err != nil {
		return err
	}
	b.fleet.start(ctx)
	for end := time.Now().Add(2*time.Minute + 6*b.every + time.Duration(b.agents)*joinPace); b.fleet.heard() < b.agents; {
		if time.Now().After(end) {
			return fmt.Errorf("only %d of %d agents sent heartbeats", b.fleet.heard(), b.agents)
		}
		if !harness.Sleep(ctx, 100*time.Millisecond) {
			return ctx.Err()
		}
	}
	fmt.Printf("%d agents on %d servers, all connected after %v\n", b.agents, b.size, time.Since(begun).Round(100*time.Millisecond))
	return nil
}
