package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/agent"
)

// runUntilStopped runs the agent until ctx ends. Its pods are stopped first if the host is shutting
// down: systemd says so, and other init systems send SIGPWR.
func runUntilStopped(ctx context.Context, a *agent.Agent, logger hclog.Logger) error {
	power := make(chan os.Signal, 1)
	signal.Notify(power, syscall.SIGPWR)
	defer signal.Stop(power)
	stop, ended := make(chan struct{}), make(chan error, 1)
	go func() { ended <- a.Run(stop) }()
	podsStopped := true
	select {
	case err := <-ended:
		return err
	case <-power:
		a.StopPods(context.WithoutCancel(ctx))
	case <-ctx.Done():
		podsStopped = a.StopPodsIfHostShutsDown(context.WithoutCancel(ctx))
	}
	close(stop)
	err := <-ended
	switch {
	case err != nil:
		logger.Error("agent did not stop cleanly", "error", err)
	case podsStopped:
		logger.Info("agent and all pods of this machine stopped")
	default:
		logger.Info("agent stopped; its pods keep running, and the command `shepherd cleanup` stops them")
	}
	return err
}
