package cluster

import (
	"bufio"
	"context"
	"errors"
	"io"
	"math"
	"net/http"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
)

// linkStream handles the requests of another server's forwardStream, each on
// its own, and sends each answer as soon as it is known.
func (f *forwarder) linkStream(w http.ResponseWriter, r *http.Request) {
	n := f.node
	ctx, cancel := context.WithCancel(r.Context())
	control := http.NewResponseController(w)
	w.Header().Set("Content-Type", "application/octet-stream")
	if err := control.Flush(); err != nil {
		n.logger.Debug("response on link", "error", err)
		cancel()
		return
	}
	answers := newAnswers(n.cfg.MaxForwards + 1024)
	defer answers.end()
	var running sync.WaitGroup
	running.Go(func() {
		defer cancel()
		for {
			ready, ok := answers.known.take(ctx.Done())
			if !ok {
				return
			}
			if len(ready) == 0 {
				continue
			}
			if _, err := w.Write(ready); err != nil {
				return // the connection is gone, and the other side knows it
			}
			if err := control.Flush(); err != nil {
				return
			}
		}
	})
	running.Go(func() { f.refuseDeposed(ctx, answers) })
	err := f.receive(ctx, bufio.NewReaderSize(r.Body, 64<<10), &running, answers)
	if err != nil && !errors.Is(err, io.EOF) && ctx.Err() == nil {
		n.logger.Debug("requests on link", "error", err)
	}
	cancel()
	running.Wait()
}

// receive sees to each request until the stream ends.
func (f *forwarder) receive(ctx context.Context, in io.Reader, running *sync.WaitGroup, answers *answers) error {
	for {
		call, err := wire.ReadForwardCall(in)
		if err != nil {
			return err
		}
		req, err := wire.DecodeRequest(call.Request)
		if err != nil {
			return err
		}
		select {
		case answers.slots <- struct{}{}:
		case <-ctx.Done():
			return ctx.Err()
		}
		if f.leadsIn(req.Term) {
			f.answerWhenLanded(call.Number, req, answers)
			continue
		}
		running.Go(func() {
			answers.begin(call.Number, 0)
			waiting, cancel := context.WithTimeout(ctx, min(call.Timeout, f.node.timing.Forward))
			defer cancel()
			answers.answer(call.Number, f.lead(waiting, req))
		})
	}
}

// leadsIn reports whether this server leads in the term, with its state complete.
func (f *forwarder) leadsIn(term uint64) bool {
	n := f.node
	l := n.leadership.Load()
	return l.ready && l.term == term && n.trust.problem() == nil && n.ctx.Err() == nil
}

// answerWhenLanded does the same as lead, for a server that leads already. It does not
// wait: the answer is sent when the flight has ended.
func (f *forwarder) answerWhenLanded(number uint64, req *wire.Request, answers *answers) {
	answers.begin(number, req.Term)
	fl, first := f.flights.join(req)
	if fl == nil {
		answers.answer(number, &wire.Response{NotLeader: true})
		return
	}
	f.flights.whenLanded(fl, func(resp *wire.Response) { answers.answer(number, resp) })
	if first {
		f.fly(fl, req)
	}
	if !f.leadsIn(req.Term) { // leadership may have ended before begin, when refuseDeposed did not see this call
		time.AfterFunc(f.node.timing.Commit, func() { answers.answer(number, &wire.Response{NotLeader: true}) })
	}
}

// refuseDeposed answers the requests that were sent to this server as the leader, when
// it leads no more, so that the sender goes to the next leader. As in deposed, the
// handlers may answer first: only they know whether anything was changed.
func (f *forwarder) refuseDeposed(ctx context.Context, answers *answers) {
	n := f.node
	for ctx.Err() == nil {
		l := n.leadership.Load()
		answers.refuse(func(term uint64) bool { return l.term != term || !l.ready })
		n.await(ctx, l.changed)
		n.pauseUnder(ctx, nil, n.timing.Commit)
	}
}

// answers are the answers of one stream. Each call is answered once, by whoever comes
// first. It is safe for concurrent use.
type answers struct {
	known outbox        // to be sent
	slots chan struct{} // one is held for each call without an answer

	mu   sync.Mutex
	open map[uint64]uint64 // calls without an answer: their number, and the term of the leader that they were sent to; 0: refuse leaves it alone
}

func newAnswers(most int) *answers {
	return &answers{known: newOutbox(), slots: make(chan struct{}, most), open: make(map[uint64]uint64)}
}

// begin opens a call, for which its caller has taken a slot.
func (a *answers) begin(number, term uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.open != nil {
		a.open[number] = term
	}
}

func (a *answers) answer(number uint64, resp *wire.Response) {
	a.mu.Lock()
	_, open := a.open[number]
	delete(a.open, number)
	a.mu.Unlock()
	if !open {
		return
	}
	answer := wire.ForwardAnswer{Number: number, Response: wire.EncodeResponse(resp)}
	a.known.add(math.MaxInt, func(b []byte) []byte { return wire.AppendForwardAnswer(b, answer) })
	<-a.slots
}

// refuse answers all open calls that were sent to a leader of these terms.
func (a *answers) refuse(of func(term uint64) bool) {
	a.mu.Lock()
	var numbers []uint64
	for number, term := range a.open {
		if term != 0 && of(term) {
			numbers = append(numbers, number)
		}
	}
	a.mu.Unlock()
	for _, number := range numbers {
		a.answer(number, &wire.Response{NotLeader: true})
	}
}

// end forgets the calls: the other side is gone.
func (a *answers) end() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.open = nil
}
