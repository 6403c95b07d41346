package fairqueue

import (
	"slices"
	"sync"
	"time"
)

const (
	// resumeInterval is how often paused connections are resumed.
	resumeInterval = 50 * time.Millisecond
	// maxPause is the longest pause. HTTP/2's health checks close the connection before that.
	maxPause = time.Minute
)

// Backpressure stops reading from the connections of a client that has a long backlog in a Throttle.
// Receiving a request costs a good part of serving it, so a client that does not wait for its responses
// could otherwise take all CPU time with requests that are never served.
//
// The connection that was paused last is resumed first, because its requests are the newest. Under a lasting
// overload some of a client's connections therefore work, and the others get nothing. It is safe for concurrent use.
type Backpressure struct {
	throttle *Throttle

	mu     sync.Mutex
	paused map[string][]pause // by client, the oldest first; each entry has a goroutine
}

type pause struct {
	resume func()
	since  time.Time
}

// NewBackpressure returns the Backpressure for a throttle.
func NewBackpressure(t *Throttle) *Backpressure {
	return &Backpressure{throttle: t, paused: map[string][]pause{}}
}

// Apply is called before a request enters the throttle. It calls pauseReads if the client's backlog is
// long. That returns nil if it has paused nothing. Agents are exempt, because their heartbeats share the connection.
func (b *Backpressure) Apply(c Client, pauseReads func() (resume func())) {
	if waiting, long := b.throttle.backlog(c.Payer); waiting < long || isAgent(c.Payer) {
		return
	}
	resume := pauseReads()
	if resume == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.paused[c.Payer] = append(b.paused[c.Payer], pause{resume, time.Now()}); len(b.paused[c.Payer]) == 1 {
		go b.resumeAll(c.Payer)
	}
}

// resumeAll resumes a client's connections while its backlog is short, and ever faster while it has none.
func (b *Backpressure) resumeAll(payer string) {
	for count := 0; ; {
		time.Sleep(resumeInterval)
		switch waiting, long := b.throttle.backlog(payer); {
		case waiting == 0:
			count++
		case waiting < long/2:
			count = 1
		default:
			count = 0
		}
		if b.resume(payer, count) == 0 {
			return
		}
	}
}

// resume resumes the newest count of a client's paused connections, and those that have been paused for
// too long. It returns how many are left.
func (b *Backpressure) resume(payer string, count int) (left int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	paused := b.paused[payer]
	to := max(len(paused)-count, 0)
	from := 0
	for from < to && time.Since(paused[from].since) >= maxPause {
		from++
	}
	for _, p := range slices.Concat(paused[:from], paused[to:]) {
		p.resume()
	}
	if b.paused[payer] = paused[from:to]; from == to {
		delete(b.paused, payer)
	}
	return to - from
}
