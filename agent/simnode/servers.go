package simnode

import (
	"context"
	"net/http"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/agent/internal/heartbeat"
	"github.com/shepherd-project/shepherd/agent/internal/nodeapi"
	"github.com/shepherd-project/shepherd/agent/upstream"
	"github.com/shepherd-project/shepherd/agent/upstream/apiclient"
)

// These are single loops of the agent, for load tests whose nodes are too many to be whole.

// WatchServers keeps a pool's server list up to date until ctx ends. nodes returns the cluster's size.
func WatchServers(ctx context.Context, pool *upstream.Pool, transport http.RoundTripper, nodes func() int) {
	(&apiclient.ServerWatch{Pool: pool, Transport: transport, Nodes: nodes, Logger: hclog.NewNullLogger()}).Run(ctx)
}

// ServeStreams holds a connection to each server of the list, and serves their requests until ctx ends.
func ServeStreams(ctx context.Context, pool *upstream.Pool, handler http.Handler) {
	nodeapi.ServeStreams(ctx, pool, handler, hclog.NewNullLogger())
}

// SendHeartbeats sends those of a node without fenced pods until ctx ends. It calls acknowledged after each one that succeeds.
func SendHeartbeats(ctx context.Context, transport http.RoundTripper, bootID string, interval time.Duration, acknowledged func()) {
	heartbeat.New(heartbeat.Config{
		Transport: transport,
		Interval:  interval,
		BootID:    bootID,
		OnAck:     func(time.Duration) { acknowledged() },
		Lease:     func() time.Duration { return 0 },
		Logger:    hclog.NewNullLogger(),
	}).Run(ctx)
}
