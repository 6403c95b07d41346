package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/harness"
	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/stats"
)

// client sends requests to one server. It neither retries nor backs off.
type client struct {
	address, token string
	transport      *http.Transport
	busy           atomic.Bool // with a write of a load
}

func newClient(address string, config *tls.Config, http1 bool) *client {
	return &client{address: address, transport: &http.Transport{TLSClientConfig: config.Clone(), ForceAttemptHTTP2: !http1, DisableCompression: true}}
}

// open returns the body of a successful response.
func (c *client) open(ctx context.Context, method, path, body string) (io.ReadCloser, error) {
	req, err := http.NewRequestWithContext(ctx, method, "https://"+c.address+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Content-Type", "application/json")
	if c.token != "" {
		req.Header.Set("Authorization", "Bearer "+c.token)
	}
	resp, err := c.transport.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode >= http.StatusMultipleChoices {
		defer resp.Body.Close()
		text, _ := io.ReadAll(resp.Body) // the status says enough
		return nil, fmt.Errorf("%s %s: %s: %s", method, path, resp.Status, text)
	}
	return resp.Body, nil
}

func (c *client) do(ctx context.Context, method, path, body string) ([]byte, error) {
	response, err := c.open(ctx, method, path, body)
	if err != nil {
		return nil, err
	}
	defer response.Close()
	return io.ReadAll(response)
}

var configMap = `{"kind":"ConfigMap","apiVersion":"v1","metadata":{"generateName":"o-"},"data":{"v":"` + strings.Repeat("x", 1024) + `"}}`

// write creates a ConfigMap of 1 KB.
func (c *client) write(ctx context.Context, namespace string) error {
	_, err := c.do(ctx, http.MethodPost, "/api/v1/namespaces/"+namespace+"/configmaps", configMap)
	return err
}

// probe returns the latencies of 50 writes, ten a second at most.
func (c *client) probe(ctx context.Context) (latencies, error) {
	var all latencies
	for len(all) < 50 && harness.Sleep(ctx, 100*time.Millisecond) {
		began := time.Now()
		if err := c.write(ctx, "default"); err != nil {
			return nil, err
		}
		all = append(all, time.Since(began))
	}
	return all, ctx.Err()
}

type latencies []time.Duration

// percentile returns milliseconds, or 0 if there are no latencies.
func (l latencies) percentile(p int) float64 {
	return stats.Percentile(l, p).Seconds() * 1000
}

func (l latencies) String() string {
	return fmt.Sprintf("%.1f / %.1f", l.percentile(50), l.percentile(90))
}
