package fault

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"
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
	call, err := http.NewRequestWithContext(ctx, http.MethodPost, fmt.Sprintf("http://agent/hang?duration=%v&dryRun=%t", req.Duration, dryRun), nil)
	if err != nil {
		return err
	}
	resp, err := in.agentTransport(ctx, req.Target).RoundTrip(call)
	if err != nil {
		return fmt.Errorf("the agent of node %q does not respond (%w): see `sheepctl get nodes`", req.Target, err)
	}
	defer resp.Body.Close()
	switch reason, err := io.ReadAll(io.LimitReader(resp.Body, 1<<10)); {
	case resp.StatusCode == http.StatusAccepted:
		return nil
	case resp.StatusCode == http.StatusNotFound:
		return fmt.Errorf("the agent of node %s is too old for this fault: upgrade it", req.Target)
	case err != nil:
		return fmt.Errorf("node %s: %s: %w", req.Target, resp.Status, err)
	default:
		return fmt.Errorf("node %s: %s", req.Target, bytes.TrimSpace(reason))
	}
}
