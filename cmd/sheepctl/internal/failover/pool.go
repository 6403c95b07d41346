// Package failover sends a client's requests to a server that can serve them.
//
// It wraps the HTTP transport, not the dialer: client-go's WebSocket, SPDY and proxy
// transports ignore a custom dialer, and a server that is cut off from its peers still
// accepts connections.
package failover

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/rest"
)

const (
	// servingPath is a linearizable read. Servers authorize after the read index, so
	// 403 proves as much as 200. /readyz would not do: it lags.
	servingPath = "/api/v1/namespaces/default"
	alivePath   = "/version"

	// headStart is how long a server may take before the next one is probed as well.
	headStart = time.Second
	// The last server to be probed gets this long.
	servingTimeout = 2 * time.Second
	aliveTimeout   = 6 * time.Second
)

// Pool chooses among the servers of one cluster. It is safe for concurrent use.
type Pool struct {
	addresses []string
	prober    func() (http.RoundTripper, error) // made on first use
	flight    singleflight.Group
	guard     Guard

	mu   sync.Mutex
	last choice
}

// choice is the result of one round of probes.
type choice struct {
	address string
	err     error
	at      time.Time
}

// New returns a pool of HOST:PORT addresses, in order of preference. It probes them with
// the credentials of config, which must not be wrapped by a pool itself.
func New(config *rest.Config, addresses []string) *Pool {
	config = rest.CopyConfig(config)
	config.Impersonate, config.UserAgent = rest.ImpersonationConfig{}, "sheepctl-probe"
	return &Pool{addresses: addresses, prober: sync.OnceValues(func() (http.RoundTripper, error) { return rest.TransportFor(config) })}
}

// serving returns a server that completed a linearizable read at most maxAge ago, the
// previous one if possible. If none can, it returns one that is alive, whose response
// will tell the user what is wrong.
func (p *Pool) serving(ctx context.Context, maxAge time.Duration) (string, error) {
	p.mu.Lock()
	last := p.last
	p.mu.Unlock()
	if time.Since(last.at) < maxAge {
		return last.address, last.err
	}
	round := p.flight.DoChan("", func() (any, error) {
		i := max(slices.Index(p.addresses, last.address), 0)
		order := slices.Concat(p.addresses[i:], p.addresses[:i])
		address, err := p.race(context.Background(), order, servingPath, servingTimeout)
		if err != nil {
			address, err = p.race(context.Background(), order, alivePath, aliveTimeout)
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		p.last = choice{address, err, time.Now()}
		return address, err
	})
	select {
	case r := <-round:
		return r.Val.(string), r.Err
	case <-ctx.Done():
		return "", ctx.Err()
	}
}

// alive returns the first server that responds at all.
func (p *Pool) alive(ctx context.Context, _ time.Duration) (string, error) {
	return p.race(ctx, p.addresses, alivePath, aliveTimeout)
}

// awaitReturn waits until a server that has died serves again, for restartTime at most. If the
// read that it died with also kills the next server, the cluster then still has its quorum. A
// crashed server is restarted by systemd; one that stays away has more likely failed for another reason.
func (p *Pool) awaitReturn(ctx context.Context, address string) {
	_ = wait.PollUntilContextTimeout(ctx, restartTime/50, restartTime, true, func(ctx context.Context) (bool, error) {
		return p.probe(ctx, address, servingPath) == nil, nil
	}) // the caller goes on after a timeout too
}

// race starts staggered probes, as Happy Eyeballs does, and returns the first to pass.
func (p *Pool) race(ctx context.Context, order []string, path string, timeout time.Duration) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(len(order)-1)*headStart+timeout)
	defer cancel()
	results := make(chan choice, len(order))
	var failures []string
	for next := 0; len(failures) < len(order); next++ {
		var stagger <-chan time.Time
		if next < len(order) {
			address := order[next]
			go func() { results <- choice{address: address, err: p.probe(ctx, address, path)} }()
			stagger = time.After(headStart)
		}
		select {
		case r := <-results:
			if r.err == nil {
				return r.address, nil
			}
			failures = append(failures, fmt.Sprintf("%s: %v", r.address, r.err))
		case <-stagger:
		}
	}
	return "", fmt.Errorf("no server of the cluster responds: %s", strings.Join(failures, "; "))
}

func (p *Pool) probe(ctx context.Context, address, path string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+address+path, nil)
	if err != nil {
		return err
	}
	prober, err := p.prober()
	if err != nil {
		return err
	}
	resp, err := prober.RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if path == servingPath && resp.StatusCode >= http.StatusInternalServerError {
		return errors.New(resp.Status)
	}
	_, err = io.Copy(io.Discard, resp.Body)
	return err
}
