package drill

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

const (
	nodeTimeout   = 5 * time.Second
	parallelNodes = 32
)

// nodesOf lists the nodes of the running pods.
func nodesOf(pods []corev1.Pod) (nodes []string) {
	for i := range pods {
		if pods[i].Status.Phase == corev1.PodRunning {
			nodes = append(nodes, pods[i].Spec.NodeName)
		}
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}

// askNodes sorts nodes by whether their agents respond now. forbidden is set if the user may not ask.
func (r *run) askNodes(ctx context.Context, nodes []string) (alive, silent []string, forbidden error) {
	errs, slots := make([]error, len(nodes)), make(chan struct{}, parallelNodes)
	var calls sync.WaitGroup
	for i, node := range nodes {
		slots <- struct{}{}
		calls.Go(func() {
			defer func() { <-slots }()
			ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
			defer cancel()
			_, errs[i] = r.api.RESTClient().Get().Resource("nodes").Name(node).SubResource("proxy").Suffix("healthz").DoRaw(ctx)
		})
	}
	calls.Wait()
	for i, node := range nodes {
		if apierrors.IsForbidden(errs[i]) {
			forbidden = fmt.Errorf("checking the pods on %s needs the permission to get nodes/proxy: ask an administrator for the ClusterRole shepherd:drill", node)
		}
		if errs[i] == nil {
			alive = append(alive, node)
		} else {
			silent = append(silent, node)
		}
	}
	return alive, silent, forbidden
}

// stillAlive fails if the fault has taken one of the nodes with it, as when a server also runs
// pods. Those pods would read Running until the node's grace period ends.
func (r *run) stillAlive(ctx context.Context, nodes []string) error {
	err := retry(ctx, func(ctx context.Context) error {
		if _, nodes, _ = r.askNodes(ctx, nodes); len(nodes) > 0 {
			return errors.New(strings.Join(nodes, ", "))
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("these nodes have not responded since the fault, so the status of their pods is stale: %w", err)
	}
	return nil
}
