package agent

import (
	"cmp"
	"context"
	"errors"
	"os"
	"time"

	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/host/problem"
	"github.com/shepherd-project/shepherd/agent/ingress/proxysync"
	"github.com/shepherd-project/shepherd/agent/network/address"
	"github.com/shepherd-project/shepherd/agent/runtime"
	"github.com/shepherd-project/shepherd/agent/runtime/systemd"
	"github.com/shepherd-project/shepherd/agent/volume"
	"github.com/shepherd-project/shepherd/agent/volume/replicas"
)

const (
	// defaultStopTimeout limits a shutdown for which systemd names no limit.
	defaultStopTimeout = 5 * time.Minute
	// shutdownReserve is the end of the stop timeout, kept for killing, reporting and exiting.
	shutdownReserve = 10 * time.Second
)

// StopPodsIfHostShutsDown is StopPods if systemd is powering off or rebooting the host, within the
// stop timeout of the agent's unit. Otherwise, and when in doubt, it touches no pod.
func (a *Agent) StopPodsIfHostShutsDown(ctx context.Context) (stopped bool) {
	began := time.Now()
	down, err := systemd.ShuttingDown(ctx)
	if err != nil {
		a.logger.Warn("cannot tell whether the host is shutting down: pods keep running", "error", err)
	}
	if !down {
		return false
	}
	timeout, err := systemd.StopTimeout(ctx)
	if err != nil {
		a.logger.Warn("stop timeout of the agent's unit unknown", "assumed", defaultStopTimeout, "error", err)
	}
	a.stopPods(ctx, cmp.Or(timeout, defaultStopTimeout)-time.Since(began))
	return true
}

// StopPods prepares a shutdown of the host: its VIPs move, the Node becomes NotReady, and its pods leave
// their Services, run their preStop hooks and get their grace periods. Call it once while Run runs, and
// then stop Run, which ends what is left of the pods.
func (a *Agent) StopPods(ctx context.Context) { a.stopPods(ctx, defaultStopTimeout) }

func (a *Agent) stopPods(ctx context.Context, timeout time.Duration) {
	a.logger.Info("the host is shutting down: stopping all pods", "timeout", timeout.Round(time.Second))
	began := time.Now()
	early, cancelEarly := context.WithTimeout(ctx, timeout/4)
	defer cancelEarly()
	if a.vips.HandOver(early) { // while the pods and the proxy still serve
		loop.Sleep(early, address.HandoverTime)
	}
	a.problems.Report(problem.Shutdown())
	reserve := min(shutdownReserve, timeout/2)
	deadline := began.Add(timeout - reserve)
	a.shutdownDeadline.Store(&deadline)
	ctx, cancel := context.WithDeadline(ctx, deadline.Add(reserve/2))
	defer cancel()
	if pods := a.podManager.Load(); pods != nil {
		pods.ShutDown(ctx, deadline)
	}
}

func (a *Agent) shuttingDown() bool { return a.shutdownDeadline.Load() != nil }

// finishShutdown runs after the agent's loops have ended. It ends the shims, which in earlier
// versions ignore SIGTERM, and the pods whose specs no server has sent since the agent started.
func (a *Agent) finishShutdown() error {
	deadline := a.shutdownDeadline.Load()
	if deadline == nil {
		return nil
	}
	ctx, cancel := context.WithDeadline(context.Background(), deadline.Add(shutdownReserve))
	defer cancel()
	err := stopPodsAndCopies(ctx, a.runtime, a.replicas, *deadline)
	if err == nil {
		err = a.volumes.Local().Seal() // the disk may be copied before the next boot
	}
	return errors.Join(err, a.dns.Stop(ctx), proxysync.Stop(ctx, a.cfg.proxy()))
}

// cloneGrace is the longest grace period of a clone's pods, which run twice meanwhile.
const cloneGrace = 2 * time.Second

// standDown ends all that a clone does in the node's name, after the agent's loops have ended. It erases no volume.
func (a *Agent) standDown(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, cloneGrace+shutdownReserve)
	defer cancel()
	held, errVIPs := address.New(a.cfg.vips())
	if errVIPs == nil {
		errVIPs = held.Cleanup()
	}
	errPods := stopPodsAndCopies(ctx, a.runtime, a.replicas, time.Now().Add(cloneGrace))
	// The tunnel has the node's key, so it would draw the other nodes' packets here.
	return errors.Join(errVIPs, errPods, a.dns.Stop(ctx), proxysync.Stop(ctx, a.cfg.proxy()), a.network.Cleanup(ctx))
}

// stopPodsAndCopies must end before the network does, or a replicated volume could not be unmounted.
// It does both at once, because a pod whose writes are held ends only when its copy is detached.
func stopPodsAndCopies(ctx context.Context, r *runtime.Runtime, copies *replicas.Manager, deadline time.Time) error {
	var errPods error
	podsStopped := make(chan struct{})
	go func() {
		defer close(podsStopped)
		errPods = errors.Join(r.Recover(ctx), r.StopAll(ctx, time.Until(deadline)))
	}()
	errCopies := copies.ShutDown(ctx, deadline, podsStopped)
	<-podsStopped
	return errors.Join(errPods, errCopies)
}

// hookShutdown makes systemd run the command that calls FinishShutdown.
func (c *Config) hookShutdown(ctx context.Context) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	return systemd.HookShutdown(ctx, program, "finish-shutdown", []string{
		"SHEPHERD_DATA_DIR=" + c.DataDir, "SHEPHERD_RUN_DIR=" + c.RunDir, "SHEPHERD_CGROUP_ROOT=" + c.CgroupRoot,
		"SHEPHERD_NODE_NAME=" + c.NodeName, "PATH=" + os.Getenv("PATH"),
	})
}

// FinishShutdown stands in for an agent that was not running when systemd began to shut the host down. If copies of
// replicated volumes are attached, it stops the pods and detaches the copies. At any other time it does nothing.
// cfg is as for Cleanup.
func FinishShutdown(ctx context.Context, cfg Config) (err error) {
	if down, err := systemd.ShuttingDown(ctx); !down {
		return err
	}
	if copies, err := replicas.New(ctx, cfg.replicas(nil, nil)); err != nil || !copies.Attached() {
		return err
	}
	rc, err := cfg.runtime()
	if err != nil {
		return err
	}
	rc.Scope = cfg.scope()
	r, err := runtime.New(rc)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	volumes, err := volume.New(cfg.volumes(nil))
	if err != nil {
		return err
	}
	copies, err := replicas.New(ctx, cfg.replicas(r, func() *volume.Manager { return volumes }))
	if err != nil {
		return err
	}
	errThaw := cfg.freezer(rc.Scope).Thaw(ctx)
	deadline := time.Now().Add(defaultStopTimeout - time.Minute)
	return errors.Join(errThaw, stopPodsAndCopies(ctx, r, copies, deadline))
}
