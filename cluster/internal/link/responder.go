package link

import (
	"context"
	"math"
	"sync"

	"github.com/shepherd-project/shepherd/api/wire"
)

// Responder collects the responses to the calls of one Stream, on the leader. Each call gets
// one response: the first one. It is safe for concurrent use.
type Responder struct {
	unsent outbox        // to be sent
	slots  chan struct{} // one is held for each call without a response

	mu   sync.Mutex
	open map[uint64]uint64 // calls without a response: their number, and the term of the leader that they were sent to
}

// NewResponder returns a responder for up to limit open calls.
func NewResponder(limit int) *Responder {
	return &Responder{unsent: newOutbox(), slots: make(chan struct{}, limit), open: make(map[uint64]uint64)}
}

// Acquire waits for a concurrency slot.
func (r *Responder) Acquire(ctx context.Context) error {
	select {
	case r.slots <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Next waits for encoded responses, which are valid until the next call. It reports false
// if done is closed. Only one goroutine may call it.
func (r *Responder) Next(done <-chan struct{}) ([]byte, bool) { return r.unsent.take(done) }

// Begin opens a call, for which the caller has acquired a slot. Refuse skips calls of term 0.
func (r *Responder) Begin(number, term uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.open != nil {
		r.open[number] = term
	}
}

// Respond queues the response to a call and frees its slot, unless it has one already.
func (r *Responder) Respond(number uint64, resp *wire.Response) {
	r.mu.Lock()
	_, open := r.open[number]
	delete(r.open, number)
	r.mu.Unlock()
	if !open {
		return
	}
	frame := wire.ForwardAnswer{Number: number, Response: wire.EncodeResponse(resp)}
	r.unsent.add(math.MaxInt, func(b []byte) []byte { return wire.AppendForwardAnswer(b, frame) })
	<-r.slots
}

// Refuse refuses all open calls that were sent to a leader of these terms.
func (r *Responder) Refuse(of func(term uint64) bool) {
	r.mu.Lock()
	var numbers []uint64
	for number, term := range r.open {
		if term != 0 && of(term) {
			numbers = append(numbers, number)
		}
	}
	r.mu.Unlock()
	for _, number := range numbers {
		r.Respond(number, &wire.Response{NotLeader: true})
	}
}

// Close forgets the calls: the other side is gone.
func (r *Responder) Close() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.open = nil
}
