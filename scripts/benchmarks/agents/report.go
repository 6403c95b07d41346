package main

import (
	"context"
	"math/rand/v2"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/agent"
	"github.com/shepherd-project/shepherd/agent/host/loop"
)

// report stands in for the agent's reporter, which needs a machine. It registers the Node and says that it is ready.
// It repeats that after a while, and when heartbeats have failed, since the Node may have been declared dead meanwhile.
func (a *simAgent) report(ctx context.Context) {
	again := loop.Backoff{Base: 200 * time.Millisecond, Limit: 10 * time.Second}
	for ctx.Err() == nil {
		every := agent.DefaultConfig().NodeStatusInterval
		wait := every + rand.N(every/10)
		if err := a.sync(ctx); err != nil && ctx.Err() == nil {
			a.fleet.failed.Add(1)
			wait = again.Next()
		} else {
			again.Reset()
			a.registered.Store(true)
		}
		t := time.NewTimer(wait)
		select {
		case <-t.C:
		case <-a.look:
		case <-ctx.Done():
		}
		t.Stop()
	}
}

func (a *simAgent) sync(ctx context.Context) (err error) {
	for range 3 { // controllers write the Node too
		if err = a.putStatus(ctx); !apierrors.IsConflict(err) {
			break
		}
	}
	return err
}

func (a *simAgent) putStatus(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	nodes := a.client.Nodes()
	n, err := nodes.Get(ctx, a.Name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		n, err = nodes.Create(ctx, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: a.Name}}, metav1.CreateOptions{})
	}
	if err != nil {
		return err
	}
	now := metav1.NewTime(time.Now().Truncate(time.Second))
	n.Status.Conditions = []corev1.NodeCondition{{
		Type: corev1.NodeReady, Status: corev1.ConditionTrue, Reason: "Simulated", LastHeartbeatTime: now, LastTransitionTime: now,
	}}
	_, err = nodes.UpdateStatus(ctx, n, metav1.UpdateOptions{})
	return err
}
