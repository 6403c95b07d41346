package main

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/hashicorp/yamux"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/agent/simnode"
	"github.com/shepherd-project/shepherd/agent/upstream"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/harness"
)

// startRest starts what a Shepherd agent does besides running pods.
func (n *node) startRest() {
	n.complete.Store(true)
	for _, path := range []string{"/api/v1/nodes", "/api/v1/services", "/apis/discovery.k8s.io/v1/endpointslices", "/apis/networking.k8s.io/v1/networkpolicies"} {
		n.follow(n.drain(path, ""))
	}
	n.follow(n.drain("/api/v1/persistentvolumes", "spec.nodeName="+n.name))
	n.wg.Go(func() { simnode.WatchServers(n.ctx, n.pool, n.transport, func() int { return int(n.nodes.Load()) }) })
	n.wg.Go(n.writeCheckpoints)
	servers, _ := n.pool.Servers()
	for _, address := range servers {
		n.wg.Go(func() {
			for ok := true; ok; ok = harness.Sleep(n.ctx, time.Second+upstream.Spread(int(n.nodes.Load()))) {
				n.noteFailure(n.holdStream(address))
			}
		})
	}
}

// writeCheckpoints updates the node's Lease when pods come or go, at most once a second.
func (n *node) writeCheckpoints() {
	leases := n.client.CoordinationV1().Leases(corev1.NamespaceNodeLease)
	for count := 1; harness.Sleep(n.ctx, time.Second); count++ {
		select {
		case <-n.moved:
		case <-n.ctx.Done():
			return
		}
		n.must(func(ctx context.Context) error {
			_, err := leases.Get(ctx, n.name, metav1.GetOptions{})
			if err == nil {
				patch := fmt.Appendf(nil, `{"metadata":{"annotations":{%q:"%d"}}}`, wire.AnnotationCheckpoint, count)
				_, err = leases.Patch(ctx, n.name, types.MergePatchType, patch, metav1.PatchOptions{})
			}
			return ignoreNotFound(err) // a new node has none yet
		})
	}
}

// holdStream keeps the connection for logs and exec open.
func (n *node) holdStream(address string) error {
	conn, err := n.pool.DialTLS(n.ctx, address, wire.ProtoAgent)
	if err != nil {
		return err
	}
	defer conn.Close()
	config := yamux.DefaultConfig()
	config.KeepAliveInterval, config.LogOutput = time.Minute, io.Discard
	session, err := yamux.Server(conn, config)
	if err == nil {
		_, err = session.AcceptStreamWithContext(n.ctx)
	}
	return err
}
