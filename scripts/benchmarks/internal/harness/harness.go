// Package harness starts what the benchmarks measure: Shepherd servers, etcd members and simulated nodes.
// It also has the faults that take a member away.
package harness

import (
	"context"
	"time"

	"k8s.io/client-go/kubernetes"
)

// Sleep waits for d. It returns false if ctx ends first.
func Sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// Ready checks an API server's /readyz once.
func Ready(ctx context.Context, client kubernetes.Interface) error {
	return client.CoreV1().RESTClient().Get().AbsPath("/readyz").MaxRetries(0).Do(ctx).Error()
}
