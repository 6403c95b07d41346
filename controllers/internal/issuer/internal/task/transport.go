package task

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"
)

const (
	maxResponseBytes = 1 << 20
	requestTimeout   = 30 * time.Second
	// maxRetryAfter is the longest window of Let's Encrypt's rate limits. A longer wait is taken as a fault.
	maxRetryAfter = 7 * 24 * time.Hour
)

// transport carries the requests of one task, one at a time. It sends nothing more after a network
// error, a 429 or a 5xx. The ACME library would retry at once, which ignores Retry-After and can
// place an order twice. It also keeps the last response, which the library does not expose.
type transport struct {
	base    *http.Transport
	failure error

	status int
	header http.Header
	body   []byte
	// retryAfter is the whole wait that the response has asked for. The remainder could be zero after a
	// pause, and the planner waits an hour after a rate limit without one.
	retryAfter time.Duration
}

func newTransport(trust []byte) (*transport, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if len(trust) > 0 {
		if config.RootCAs = x509.NewCertPool(); !config.RootCAs.AppendCertsFromPEM(trust) {
			return nil, errors.New("no certificate to verify the CA with")
		}
	}
	return &transport{base: &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: config, MaxResponseHeaderBytes: 64 << 10}}, nil
}

func (t *transport) RoundTrip(req *http.Request) (*http.Response, error) {
	if t.failure != nil {
		return nil, t.failure
	}
	resp, err := t.send(req)
	if err != nil {
		t.failure = fmt.Errorf("request to %s: %w", req.URL.Host, err)
		return nil, t.failure
	}
	t.status, t.header, t.retryAfter = resp.StatusCode, resp.Header, parseRetryAfter(resp.Header, time.Now())
	if resp.StatusCode == http.StatusTooManyRequests || resp.StatusCode >= 500 {
		t.failure = fmt.Errorf("%s responds with %s: %.300q", req.URL.Host, resp.Status, t.body)
	}
	return resp, nil
}

func (t *transport) send(req *http.Request) (*http.Response, error) {
	if req.URL.Scheme != "https" {
		return nil, errors.New("ACME needs https")
	}
	resp, err := t.base.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if t.body, err = io.ReadAll(http.MaxBytesReader(nil, resp.Body, maxResponseBytes)); err != nil {
		return nil, err
	}
	resp.Body = io.NopCloser(bytes.NewReader(t.body))
	return resp, nil
}

// parseRetryAfter returns 0 if there is no valid header. A date counts from the response's own.
func parseRetryAfter(h http.Header, now time.Time) time.Duration {
	var wait time.Duration
	if seconds, err := strconv.ParseUint(h.Get("Retry-After"), 10, 64); err == nil {
		wait = time.Duration(min(seconds, uint64(maxRetryAfter/time.Second))) * time.Second
	} else if date, err := http.ParseTime(h.Get("Retry-After")); err == nil {
		sent, err := http.ParseTime(h.Get("Date"))
		if err != nil {
			sent = now
		}
		wait = date.Sub(sent)
	}
	return min(max(wait, 0), maxRetryAfter)
}
