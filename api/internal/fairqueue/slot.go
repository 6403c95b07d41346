package fairqueue

import "context"

// Slot is the right of one request to compute its answer (see turns). The request
// gives it back whenever it waits for its client. So a client that reads slowly, or asks
// for a hundred long lists at once, delays nobody else. It belongs to the request's
// goroutine. A nil ReadTurn never waits.
type Slot struct {
	queue   *Queue
	client  Client
	release func() // nil while it is others' turn
}

// NewSlot returns a handle that holds no slot yet. With a nil queue it never waits.
func NewSlot(q *Queue, c Client) *Slot { return &Slot{queue: q, client: c} }

// Demote moves the request to the bulk flow.
func (t *Slot) Demote() { t.client.Flow = FlowBulk }

// Acquire waits for a turn, or for the context's end. To have one already is fine.
func (t *Slot) Acquire(ctx context.Context) (err error) {
	if t != nil && t.queue != nil && t.release == nil {
		t.release, err = t.queue.Acquire(ctx, t.client)
	}
	return err
}

func (t *Slot) Held() bool { return t != nil && t.release != nil }

// Reacquire waits for the next turn of an answer that is half sent. The wait always ends,
// because nobody waits for a client while it holds a turn.
func (t *Slot) Reacquire() { _ = t.Acquire(context.Background()) }

// Release gives the turn to others, if this one has it.
func (t *Slot) Release() {
	if t.Held() {
		t.release()
		t.release = nil
	}
}
