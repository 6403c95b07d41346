package nodeauth

import (
	"fmt"
	"math"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"golang.org/x/time/rate"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/api/internal/request"
)

// What one agent may write, in bytes. All of it goes into the log and to every
// server's disk, and events stay there for an hour.
const (
	MaxAgentEvent = 32 << 10 // one event, or a change of one

	eventRate, EventBurst = 8 << 10, 1 << 20    // events: a second, and at once
	writeRate, writeBurst = 512 << 10, 32 << 20 // everything

	// writeCost is what a write costs beside its body.
	writeCost = 512
	// maxRateLimitedNodes is how many agents are remembered with what they have written.
	maxRateLimitedNodes = 16384
)

// RateLimiter limit how much each agent writes; a node's certificate is all that
// it takes to be one. They are kept by the leader: agents write through any
// server. They are safe for concurrent use.
type RateLimiter struct {
	byNode *lru.Cache[string, *nodeLimiters] // by node
}

type nodeLimiters struct{ events, writes *rate.Limiter }

func NewRateLimiter() *RateLimiter {
	cache, err := lru.New[string, *nodeLimiters](maxRateLimitedNodes)
	if err != nil {
		panic("api: rate limits: " + err.Error()) // never: only a size below 1 is refused
	}
	return &RateLimiter{byNode: cache}
}

// Allow takes a write of a node's agent from what it may write. An event that is
// too large is a 413, and more than the allowance a 429 that says when to try
// again. Others than agents, with an empty node, are not limited.
func (a *RateLimiter) Allow(node string, info request.Info, size int, now time.Time) error {
	if node == "" {
		return nil
	}
	event := info.GVR.Resource == "events"
	if event && size > MaxAgentEvent {
		return apierrors.NewRequestEntityTooLargeError(fmt.Sprintf("node events are limited to %d bytes, got %d", MaxAgentEvent, size))
	}
	one, known := a.byNode.Get(node)
	if !known {
		fresh := &nodeLimiters{events: rate.NewLimiter(eventRate, EventBurst), writes: rate.NewLimiter(writeRate, writeBurst)}
		if before, found, _ := a.byNode.PeekOrAdd(node, fresh); found {
			fresh = before
		}
		one = fresh
	}
	limiter, what := one.writes, "changes"
	if event {
		limiter, what = one.events, "events"
	}
	r := limiter.ReserveN(now, size+writeCost)
	wait := r.DelayFrom(now)
	if wait == 0 {
		return nil
	}
	r.CancelAt(now)
	return apierrors.NewTooManyRequests(fmt.Sprintf("node %s exceeds the rate limit for %s, %.0f bytes per second", node, what, float64(limiter.Limit())),
		int(math.Ceil(min(wait, time.Minute).Seconds())))
}
