package link

import (
	"bytes"
	"errors"
	"io"
	"testing"

	"github.com/shepherd-project/shepherd/api/wire"
)

// TestAnswers: each call gets one response, by whoever does it first, and its
// slot is free then; only calls to a deposed leader are refused.
func TestAnswers(t *testing.T) {
	t.Parallel()
	r := NewResponder(4)
	for number, term := range []uint64{5, 5, 6, 0} {
		r.slots <- struct{}{}
		r.Begin(uint64(number), term)
	}
	r.Respond(0, &wire.Response{Status: 201})
	r.Refuse(func(term uint64) bool { return term == 5 })
	r.Respond(1, &wire.Response{Status: 500}) // too late
	if len(r.slots) != 2 {
		t.Errorf("%d slots are held, want 2", len(r.slots))
	}
	r.Respond(3, &wire.Response{Status: 200})
	r.Close()
	r.Respond(2, &wire.Response{Status: 500}) // nobody hears it
	sent, ok := r.unsent.take(nil)
	if !ok {
		t.Fatal("nothing is to be sent")
	}
	in := bytes.NewReader(sent)
	for _, want := range []struct {
		number uint64
		status int
	}{{0, 201}, {1, 0}, {3, 200}} {
		got, err := wire.ReadForwardAnswer(in)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := wire.DecodeResponse(got.Response)
		if err != nil {
			t.Fatal(err)
		}
		if got.Number != want.number || resp.Status != want.status || resp.NotLeader != (want.status == 0) {
			t.Errorf("call %d: %+v, want status %d of call %d", got.Number, resp, want.status, want.number)
		}
	}
	if _, err := wire.ReadForwardAnswer(in); !errors.Is(err, io.EOF) {
		t.Errorf("more answers than calls: %v", err)
	}
}
