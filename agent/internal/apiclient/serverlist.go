package apiclient

import (
	"context"
	"net/http"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/agent/internal/loop"
	"github.com/shepherd-project/shepherd/agent/upstream"
	"github.com/shepherd-project/shepherd/api/wire"
)

// serverListInterval is how often the server list is fetched.
const serverListInterval = time.Minute

// PollServers keeps the pool's server list up to date until ctx ends.
func PollServers(ctx context.Context, pool *upstream.Pool, transport http.RoundTripper, logger hclog.Logger) {
	retry := loop.Backoff{Base: time.Second, Limit: serverListInterval}
	for ctx.Err() == nil {
		wait := serverListInterval
		if err := fetchServers(ctx, pool, transport); err == nil {
			retry.Reset()
		} else if ctx.Err() == nil {
			logger.Warn("cannot fetch the server list", "error", err)
			wait = retry.Next()
		}
		loop.Sleep(ctx, wait)
	}
}

func fetchServers(ctx context.Context, pool *upstream.Pool, transport http.RoundTripper) error {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	var list wire.ServerList
	if err := Call(ctx, transport, http.MethodGet, wire.PathServers, nil, &list); err != nil {
		return err
	}
	var addrs []string
	for _, s := range list.Servers {
		addrs = append(addrs, s.Address)
	}
	return pool.Update(addrs)
}
