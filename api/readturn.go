package api

import (
	"context"
	"io"
)

// readTurn is the right of one request to compute its answer (see turns). The request
// gives it back whenever it waits for its client. So a client that reads slowly, or asks
// for a hundred long lists at once, delays nobody else. It belongs to the request's
// goroutine. A nil readTurn never waits.
type readTurn struct {
	turns  *turns
	client client
	over   func() // nil while it is others' turn
}

// newReadTurn returns a handle that holds no slot yet. With a nil queue it never waits.
func newReadTurn(q *turns, c client) *readTurn { return &readTurn{turns: q, client: c} }

// demote moves the request to the bulk flow.
func (t *readTurn) demote() { t.client.flow = flowBulk }

// begin waits for a turn, or for the context's end. To have one already is fine.
func (t *readTurn) begin(ctx context.Context) (err error) {
	if t != nil && t.turns != nil && t.over == nil {
		t.over, err = t.turns.begin(ctx, t.client)
	}
	return err
}

func (t *readTurn) held() bool { return t != nil && t.over != nil }

// goOn waits for the next turn of an answer that is half sent. The wait always ends,
// because nobody waits for a client while it holds a turn.
func (t *readTurn) goOn() { _ = t.begin(context.Background()) }

// end gives the turn to others, if this one has it.
func (t *readTurn) end() {
	if t.held() {
		t.over()
		t.over = nil
	}
}

// yieldingWriter writes to a client, for which nobody else is to wait.
type yieldingWriter struct {
	io.Writer
	turn *readTurn
}

func (w yieldingWriter) Write(p []byte) (int, error) {
	w.turn.end()
	w.turn.demote() // what is still to come waits behind short answers
	return w.Writer.Write(p)
}
