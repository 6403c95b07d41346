package fault

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"time"

	"github.com/shepherd-project/shepherd/api/wire/rpc"
)

const agentTimeout = 10 * time.Second

// agentTransport reaches an agent over the stream that it holds.
func (in *Injector) agentTransport(ctx context.Context, node string) http.RoundTripper {
	return &http.Transport{DisableKeepAlives: true, DialContext: func(context.Context, string, string) (net.Conn, error) { return in.DialNode(ctx, node) }}
}

// hangWorker asks the target's agent to freeze.
func (in *Injector) hangWorker(ctx context.Context, req *request, dryRun bool) error {
	ctx, cancel := context.WithTimeout(ctx, agentTimeout)
	defer cancel()
	call := rpc.Request{Method: http.MethodPost, URL: fmt.Sprintf("http://agent/hang?duration=%v&dryRun=%t", req.Duration, dryRun)}
	err := rpc.CallInto(ctx, in.agentTransport(ctx, req.Target).RoundTrip, call, nil)
	refusal, responded := errors.AsType[*rpc.ResponseError](err)
	switch {
	case err == nil:
		return nil
	case !responded:
		return fmt.Errorf("the agent of node %q does not respond (%w): see `sheepctl get nodes`", req.Target, err)
	case refusal.Status == http.StatusNotFound:
		return fmt.Errorf("the agent of node %s is too old for this fault: upgrade it", req.Target)
	}
	return fmt.Errorf("node %s: %s", req.Target, cmp.Or(refusal.Text, refusal.Error()))
}
