package proxy

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/http"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/agent/ingress/proxy/internal/requestkind"
	"github.com/shepherd-project/shepherd/api/ingress/routetable"
	"github.com/shepherd-project/shepherd/api/ingress/trial"
)

// lateResponseTime is how long a hung request goes on after its client has left.
const lateResponseTime = 10 * time.Second

// assignment is a request whose first attempt counts in a comparison. comparison.mu guards its state.
type assignment struct {
	comparison      *comparison
	tally           *trial.Tally // of the time of the assignment
	request         trial.Request
	isNew           bool
	hung, responded bool
}

// pin sends a check to one revision.
type pin struct {
	comparison *comparison
	isNew      bool
}

// assign replaces round robin, whose order a visitor could predict, by a random choice of the revision.
// picked is the choice of round robin, which stands unless it is a compared pod.
func (x *exchange) assign(picked *endpoint) *endpoint {
	p := picked.pairing.Load()
	if p == nil {
		return picked
	}
	c := p.comparison
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.watch.Share == 0 {
		return picked
	}
	newPod, oldPod := p.workingLocked(true), p.workingLocked(false)
	if oldPod == nil {
		return picked
	}
	request := x.comparedAs(false)
	if newPod == nil || (c.watch.OnTrial && !c.tally.Admits(request, time.Since(c.since))) {
		return oldPod
	}
	isNew := rand.Float64() < c.watch.Share
	if x.probeToken() == "" {
		x.assignment = &assignment{comparison: c, tally: c.tally, request: request, isNew: isNew}
	}
	if isNew {
		return newPod
	}
	return oldPod
}

func (x *exchange) comparedAs(probe bool) trial.Request {
	return trial.NewRequest(x.rule.Route, string(requestkind.Of(x.request.Method, x.path.decoded)), probe)
}

// workingLocked returns a random endpoint of one revision that seems to work, or nil.
func (p *pairing) workingLocked(isNew bool) *endpoint {
	pods := p.old
	if isNew {
		pods = p.new
	}
	start := rand.IntN(max(len(pods), 1))
	for i := range pods {
		e := pods[(start+i)%len(pods)]
		starting := isNew && !p.comparison.acceptsLocked(e)
		if !starting && !e.failing.Load() && !e.stalled.Load() && !e.withdrawn.Load() {
			return e
		}
	}
	return nil
}

// checkRevision sends a site's probe to one pod. Only the comparison gets the result.
func (s *Server) checkRevision(check *routetable.Check, to *pin) {
	_, _ = s.checkPinned(check, to) // an error says nothing about the pod
}

// pinnedEndpoint returns nil for a backend that is not compared, and for a second attempt.
func (x *exchange) pinnedEndpoint() *endpoint {
	c := x.pin.comparison
	c.mu.Lock()
	defer c.mu.Unlock()
	p := c.pairings[x.target.backend]
	if p == nil || len(x.tried) > 0 {
		return nil
	}
	accepting := slices.DeleteFunc(slices.Clone(p.new), func(e *endpoint) bool { return !c.acceptsLocked(e) })
	if len(accepting) == 0 || len(p.old) == 0 {
		return nil
	}
	request := x.comparedAs(true)
	x.assignment = &assignment{comparison: c, tally: c.tally, request: request, isNew: x.pin.isNew}
	if x.pin.isNew {
		return accepting[rand.IntN(len(accepting))]
	}
	return p.old[rand.IntN(len(p.old))]
}

// context is that of the attempt. A request that counts as hung outlives its client, so that a late response takes
// the hang back. Otherwise a visitor could make a slow path look hung by giving up.
func (a *attempt) context(parent context.Context) (context.Context, context.CancelCauseFunc) {
	as := a.assignment
	if as == nil {
		return context.WithCancelCause(parent)
	}
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(parent))
	context.AfterFunc(parent, func() {
		cause := context.Cause(parent)
		as.comparison.mu.Lock()
		defer as.comparison.mu.Unlock()
		if as.hung && !as.responded && !errors.Is(cause, errTimeout) {
			time.AfterFunc(lateResponseTime, func() { cancel(cause) })
		} else {
			cancel(cause)
		}
	})
	return ctx, cancel
}

// isEvidence reports whether the attempt's result is the pod's own. It is not if the pod was never reached, if its
// node is lost, or if the client has not sent the whole request.
func (a *attempt) isEvidence() bool {
	body := a.x.body
	return a.assignment != nil && a.connected.Load() && !a.endpoint.lost() && (body == nil || body.ended.Load())
}

// countHang is called by the watchdog too. A request that its client has ended before is no hang.
func (a *attempt) countHang() {
	if !a.isEvidence() {
		return
	}
	as := a.assignment
	as.comparison.mu.Lock()
	defer as.comparison.mu.Unlock()
	if !as.hung {
		as.hung = true
		as.tally.Hung(as.request, as.isNew, time.Since(as.comparison.since))
	}
}

// countResult takes the results of send.
func (a *attempt) countResult(response *http.Response, err error) {
	status := http.StatusBadGateway
	switch {
	case !a.isEvidence(), errors.Is(err, errLost), err != nil && a.x.request.Context().Err() != nil:
		return
	case errors.Is(err, errTimeout):
		a.countHang()
		return
	case err == nil:
		status = statusOfCall(response)
	}
	as := a.assignment
	as.comparison.mu.Lock()
	defer as.comparison.mu.Unlock()
	as.responded = true
	as.tally.Responded(as.request, as.isNew, as.hung, status, time.Since(as.comparison.since))
}

// statusOfCall also knows a gRPC call that has failed before its first message, whose HTTP status is 200.
func statusOfCall(response *http.Response) int {
	switch response.Header.Get("Grpc-Status") {
	case "", "0":
		return response.StatusCode
	case "2", "13", "15": // UNKNOWN, INTERNAL, DATA_LOSS
		return http.StatusInternalServerError
	case "14": // UNAVAILABLE
		return http.StatusServiceUnavailable
	}
	return http.StatusBadRequest
}
