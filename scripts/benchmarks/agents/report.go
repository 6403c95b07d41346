package main

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/agent"
	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/harness"
)

// report is agent.nodeReporter's loop: it registers the Node and says that it is
// ready, again after a while, and when heartbeats have failed, since the Node may
// have been declared dead meanwhile.
func (a *simAgent) report(ctx context.Context) {
	again := retry{base: 200 * time.Millisecond, limit: 10 * time.Second}
	for ctx.Err() == nil {
		every := agent.DefaultConfig().NodeStatusInterval
		wait := every + rand.N(every/10)
		if err := a.sync(ctx); err != nil && ctx.Err() == nil {
			a.fleet.failed.Add(1)
			wait = again.next()
		} else {
			again.n = 0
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
		if err = a.putStatus(ctx); !harness.HasStatus(err, http.StatusConflict) {
			break
		}
	}
	return err
}

func (a *simAgent) putStatus(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	const nodes = "/api/v1/nodes"
	a.fleet.others.Add(1)
	data, err := a.Call(ctx, http.MethodGet, nodes+"/"+a.Name, nil)
	if harness.HasStatus(err, http.StatusNotFound) {
		var body []byte
		if body, err = json.Marshal(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: a.Name}}); err != nil {
			return err
		}
		a.fleet.others.Add(1)
		data, err = a.Call(ctx, http.MethodPost, nodes, body)
	}
	if err != nil {
		return err
	}
	var n corev1.Node
	if err := json.Unmarshal(data, &n); err != nil {
		return fmt.Errorf("node %s: %w", a.Name, err)
	}
	now := metav1.NewTime(time.Now().Truncate(time.Second))
	n.Status.Conditions = []corev1.NodeCondition{{
		Type: corev1.NodeReady, Status: corev1.ConditionTrue, Reason: "Simulated", LastHeartbeatTime: now, LastTransitionTime: now,
	}}
	body, err := json.Marshal(&n)
	if err != nil {
		return err
	}
	a.fleet.others.Add(1)
	_, err = a.Call(ctx, http.MethodPut, nodes+"/"+a.Name+"/status", body)
	return err
}
