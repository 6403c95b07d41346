package api

import (
	"context"
	"fmt"
	"math"
	"net/http"
	"sync/atomic"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/api/internal/budget"
)

// memoryBudget is the third of a server's memory that requests may use. It is divided by what the
// holder waits for, so that no wait is circular: a request waits for bodies, responses, work and a
// turn in that order. Raft and heartbeats are not charged. It is safe for concurrent use.
type memoryBudget struct {
	// requests pays for being in flight. It has no queue, because waiting would cost the same.
	requests memoryPool
	// bodies and responses pay for large ones while the client or the leader is waited for.
	bodies, responses memoryPool
	// work pays for decoding and encoding. Its holder never waits for a client.
	work memoryPool
	// spare pays for what a response can do without: compression and batching. It has no queue.
	spare memoryPool
	// exports pays for backups. It is in addition to the third, so that no tenant can hold them up.
	exports memoryPool
}

// memoryPool is one part of the budget.
type memoryPool struct {
	*budget.Pool
	name    string
	metrics *memoryMetrics
}

const (
	// defaultMemoryLimit stands in for Config.MemoryLimit.
	defaultMemoryLimit = 16 << 30
	// memoryTimeout is how long a request is queued for memory before it gets 429.
	memoryTimeout = 15 * time.Second
)

// Estimates, in bytes.
const (
	requestBytes = 20 << 10  // goroutines, stream and parsed request
	tunnelBytes  = 384 << 10 // the receive window and copy buffers of a stream from an agent or extension
	metricsBytes = 4 << 20
	profileBytes = 16 << 20
	pageBytes    = 4 * maxToken // of a proxied page whose links are rewritten
	// BodyWindow is the most that the HTTP server may buffer of a body that has not been read.
	BodyWindow = 256 << 10
)

func newMemoryBudget(memoryLimit *atomic.Int64, maxBodies, maxResponses int64, metrics *memoryMetrics) *memoryBudget {
	pool := func(name string, sixteenths, most int64) memoryPool {
		p := memoryPool{name: name, metrics: metrics, Pool: budget.NewPool(func() int64 {
			limit := int64(defaultMemoryLimit)
			if memoryLimit != nil {
				limit = memoryLimit.Load()
			}
			return min(limit/3/16*sixteenths, most)
		})}
		metrics.pools = append(metrics.pools, p)
		return p
	}
	return &memoryBudget{
		requests:  pool("requests", 7, math.MaxInt64),
		bodies:    pool("bodies", 2, maxBodies),
		responses: pool("responses", 3, maxResponses),
		work:      pool("work", 3, math.MaxInt64),
		spare:     pool("spare", 1, math.MaxInt64),
		exports:   pool("exports", 1, math.MaxInt64),
	}
}

// all returns the pools.
func (b *memoryBudget) all() []memoryPool { return b.requests.metrics.pools }

// take charges a client without waiting. The error is a 429.
func (p memoryPool) take(payer string, bytes int64) (*budget.Grant, error) {
	if g := p.TryTake(payer, bytes); g != nil {
		return g, nil
	}
	return nil, p.refuse(payer)
}

// wait queues a request whose response has not begun. The error is a 429.
func (p memoryPool) wait(ctx context.Context, payer string, bytes int64) (*budget.Grant, error) {
	return p.waitUpTo(ctx, memoryTimeout, payer, bytes)
}

func (p memoryPool) waitUpTo(ctx context.Context, timeout time.Duration, payer string, bytes int64) (*budget.Grant, error) {
	if g := p.TryTake(payer, bytes); g != nil {
		return g, nil
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	g, err := p.Take(ctx, payer, bytes)
	if err != nil {
		return nil, p.refuse(payer)
	}
	return g, nil
}

func (p memoryPool) refuse(payer string) error {
	p.metrics.refused.WithLabelValues(p.name).Inc()
	return apierrors.NewTooManyRequests(fmt.Sprintf("this server's memory budget (%s) has no more for %s: try again, with fewer requests at a time", p.name, payer), 1)
}

// inFlightBytes estimates what a request takes before its handler allocates anything large.
func inFlightBytes(r *http.Request) int64 {
	const headerEntry, parsedQuery = 64, 16 // bytes, and a factor
	bytes := int64(requestBytes + 2*len(r.URL.Path) + parsedQuery*len(r.URL.RawQuery))
	for name, values := range r.Header {
		for _, value := range values {
			bytes += int64(headerEntry + len(name) + len(value))
		}
	}
	body := r.ContentLength
	if body < 0 {
		body = BodyWindow
	}
	return bytes + min(body, BodyWindow) + 2*min(body, heavyBody)
}

// authorizeEarly keeps a forbidden write from reserving memory on the server that forwards it. The
// leader still decides. This replica may lack a new role, so it refuses only once it is up to date.
func (s *Server) authorizeEarly(ctx context.Context, info requestInfo) error {
	if s.authz.authorize(s.cfg.Store.View(), identityFrom(ctx), info) == nil {
		return nil
	}
	if err := s.readIndex(ctx); err != nil {
		return err
	}
	return s.authz.authorize(s.cfg.Store.View(), identityFrom(ctx), info)
}

// isTunneled says whether the response is streamed from an agent or an extension.
func (i requestInfo) isTunneled() bool {
	return i.extension || i.lasts() && !i.isWatch()
}

// serveReserved runs a handler that builds its whole response of about that size, and sends it.
func (s *Server) serveReserved(w http.ResponseWriter, r *http.Request, payer string, bytes int64, next http.Handler) {
	g, err := s.memory.responses.wait(r.Context(), payer, bytes)
	if err != nil {
		s.writeError(w, r, err)
		return
	}
	defer g.Release()
	next.ServeHTTP(s.patient(w), r)
}

// ExportHandler charges a handler that streams the whole state to the memory budget. A slow client
// keeps that state in memory while it is being replaced, so its size is reserved. Large exports
// run one at a time.
func (s *Server) ExportHandler(next http.HandlerFunc) http.HandlerFunc {
	const buffers = 1 << 20
	return func(w http.ResponseWriter, r *http.Request) {
		id, known := s.cfg.Authenticate(r)
		if !known || !isAdmin(id) {
			next(w, r) // it refuses
			return
		}
		g, err := s.memory.exports.wait(r.Context(), "export", inFlightBytes(r)+buffers+s.cfg.Store.View().Size())
		if err != nil {
			s.writeError(w, r, err)
			return
		}
		defer g.Release()
		next(s.patient(w), r)
	}
}
