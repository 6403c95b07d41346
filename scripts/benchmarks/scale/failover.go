package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// measureKills kills the leader and at once sends a write and a Deployment to a follower.
func (r *run) measureKills(ctx context.Context, s *shepherd) error {
	var closings, gaps, pods []float64
	r.settle(ctx)
	lists := r.lists.Load()
	for i := range r.kills {
		if err := s.whole(ctx); err != nil {
			return err
		}
		leader, name := s.Servers[s.leader], r.probeName("kill", i)
		closed, err := whenClosed(leader.Address)
		if err != nil {
			return err
		}
		start, written := time.Now(), make(chan error)
		if err := leader.Signal(syscall.SIGKILL); err != nil {
			return err
		}
		go func() {
			err := create(ctx, r, s.admin().CoreV1().ConfigMaps(namespace).Create, &corev1.ConfigMap{ObjectMeta: named(name)})
			gaps = append(gaps, millis(time.Since(start)))
			written <- err
		}()
		before := time.Since(start)
		took, err := r.deployment(ctx, name)
		if err := errors.Join(err, <-written, leader.Kill(), leader.Start(), s.whole(ctx)); err != nil {
			return fmt.Errorf("leader kill %d: %w", i+1, err)
		}
		closings = append(closings, millis((<-closed).Sub(start)))
		pods = append(pods, millis(before+took))
		r.settle(ctx)
	}
	r.record(mClosed, closings...)
	r.record(mGap, gaps...)
	r.record(mNextPod, pods...)
	if r.full {
		r.record(mRelists, float64(r.lists.Load()-lists))
	}
	return nil
}

// whenClosed opens a connection and reports when it ends. No peer can notice a kill earlier.
func whenClosed(address string) (<-chan time.Time, error) {
	conn, err := net.Dial("tcp", address)
	if err != nil {
		return nil, err
	}
	closed := make(chan time.Time, 1)
	go func() {
		defer conn.Close()
		_, _ = io.Copy(io.Discard, conn) // a reset ends it as well
		closed <- time.Now()
	}()
	return closed, nil
}
