package upstream

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"time"
)

// localConns are the connections of local clients, by server. The agent cannot look into them, so it ends them
// when it finds that their server hangs. Their clients then connect again, and reach another one.
//
// It is safe for concurrent use.
type localConns struct {
	mu   sync.Mutex
	ends map[*func()]string // to the server's address
}

// add registers a function that closes a connection, until remove is called.
func (l *localConns) add(addr string, end func()) (remove func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ends == nil {
		l.ends = map[*func()]string{}
	}
	l.ends[&end] = addr
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.ends, &end)
	}
}

// byServer returns the functions that close the connections.
func (l *localConns) byServer() map[string][]func() {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := map[string][]func(){}
	for end, addr := range l.ends {
		all[addr] = append(all[addr], *end)
	}
	return all
}

// endLocal closes the local clients' connections to a server that hangs.
func (p *Pool) endLocal(addr string) {
	ends := p.local.byServer()[addr]
	if len(ends) > 0 {
		p.logger.Warn("closing the local API proxy's connections to a server that hangs", "server", addr, "connections", len(ends))
	}
	for _, end := range ends {
		end()
	}
}

// probeLeft probes the servers that the agent has left and local clients still use, until ctx ends. The
// agent also leaves a server for one refused request, which is no reason to cut a client's session.
func (p *Pool) probeLeft(ctx context.Context) {
	transport := p.NewQuietTransport()
	defer transport.CloseIdleConnections()
	for ctx.Err() == nil {
		var next <-chan time.Time
		var probes sync.WaitGroup
		for addr := range p.local.byServer() {
			if addr == p.Current() {
				continue
			}
			next = time.After(p.cfg.PingInterval)
			probes.Go(func() {
				if transport.hangs(ctx, addr) {
					p.endLocal(addr)
				}
			})
		}
		probes.Wait()
		select {
		case <-next:
		case <-p.left:
		case <-ctx.Done():
		}
	}
}

// noteLeft wakes probeLeft.
func (p *Pool) noteLeft() {
	select {
	case p.left <- struct{}{}:
	default: // a wakeup is pending
	}
}

// hangs reports whether a server leaves a request unanswered that needs no work. One that refuses
// connections ends its open ones by itself.
func (t *Transport) hangs(ctx context.Context, addr string) bool {
	ctx, cancel := context.WithTimeout(ctx, t.pool.widen(t.pool.cfg.PingTimeout))
	defer cancel()
	req, err := http.NewRequestWithContext(withDemand(ctx), http.MethodGet, "https://"+addr+"/livez", nil)
	if err != nil {
		return false
	}
	resp, err := t.http.RoundTrip(req)
	if err == nil {
		drain(resp)
	}
	return errors.Is(err, context.DeadlineExceeded) // also that of the handshake
}
