package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/harness"
	"github.com/shepherd-project/shepherd/scripts/daemons"
)

func (b *bench) startAll(ctx context.Context) error {
	if b.precede {
		b.cluster.ChangeCommand = precede
	}
	err := b.cluster.Start(ctx, b.bin, b.dir, b.size, "--cluster-cidr", "10.0.0.0/8", "--service-cidr", "172.20.0.0/16")
	if err != nil || !b.precede {
		return err
	}
	for _, s := range b.cluster.Servers {
		err = errors.Join(err, setAutogroup(s))
	}
	return err
}

// precedence is what shepherd-server.service gives a server over what else its
// machine does.
const precedence = "-10"

// precede gives the command that precedence, which needs root.
func precede(cmd *exec.Cmd) {
	nice := exec.Command("nice", append([]string{"-n", precedence, cmd.Path}, cmd.Args[1:]...)...)
	cmd.Path, cmd.Args, cmd.Err = nice.Path, nice.Args, nice.Err
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
}

// setAutogroup does the same for the server's session: that is a group of its own to the
// scheduler, which weighs groups before it weighs what is in them; see sched(7).
func setAutogroup(s *harness.Server) error {
	err := os.WriteFile(fmt.Sprintf("/proc/%d/autogroup", s.PID()), []byte(precedence), 0)
	if errors.Is(err, fs.ErrNotExist) { // a kernel without such groups
		return nil
	}
	return err
}

// precedeBurners puts this process before the busy loops that it has started. Real agents have cores of
// their own. Here they would starve, and miss heartbeats through no fault of the servers.
func precedeBurners() error {
	threads, err := os.ReadDir("/proc/self/task") // each has its own priority, which new ones inherit
	if err != nil {
		return err
	}
	renice := exec.Command("renice", precedence, "-p")
	for _, thread := range threads {
		renice.Args = append(renice.Args, thread.Name())
	}
	if out, err := renice.CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	return nil
}

// awaitLeader returns the cluster's status once no election is in progress.
func (b *bench) awaitLeader(ctx context.Context) (st *wire.ClusterStatus, err error) {
	err = daemons.Poll(ctx, func() (err error) { st, err = b.statusOf(ctx); return err })
	return st, err
}

// statusOf asks any server that runs.
func (b *bench) statusOf(ctx context.Context) (st *wire.ClusterStatus, err error) {
	var errs []error
	for _, s := range b.cluster.Servers {
		switch st, err = s.Status(ctx); {
		case err != nil:
			errs = append(errs, err)
		case st.Leader != "":
			return st, nil
		default:
			errs = append(errs, fmt.Errorf("%s: %s", s.Name, st.Message))
		}
	}
	return nil, fmt.Errorf("no server names a leader: %w", errors.Join(errs...))
}

// dead names the nodes that the cluster thinks dead.
func (b *bench) dead(ctx context.Context) (names []string, err error) {
	for _, s := range b.cluster.Servers {
		bound, cancel := context.WithTimeout(ctx, 30*time.Second)
		list, lerr := s.Client.CoreV1().Nodes().List(bound, metav1.ListOptions{})
		cancel()
		if err = lerr; err != nil {
			continue
		}
		for _, n := range list.Items {
			for _, c := range n.Status.Conditions {
				if c.Type == corev1.NodeReady && c.Status != corev1.ConditionTrue {
					names = append(names, fmt.Sprintf("%s (%s)", n.Name, c.Reason))
				}
			}
		}
		return names, nil
	}
	return nil, err
}
