package api

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"
)

// When the server gives up on a body, the client learns why. Over HTTP/1.1 that also cancels the
// request's context, as if the client had gone.
func TestStalledBodyGetsItsReason(t *testing.T) {
	t.Parallel()
	for _, version := range []int{1, 2} {
		f := newFixture(t, func(c *Config) { c.Write.BodyTimeout = 10 * time.Millisecond })
		f.startAgent("n1", countingImporter)
		f.startAgent("early", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { // its response begins before the timeout
			control := http.NewResponseController(w)
			if err := errors.Join(control.EnableFullDuplex(), control.Flush()); err != nil {
				t.Error(err)
			}
			countingImporter(w, r)
		}))
		importing := make(chan struct{})
		f.startAgent("n2", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			close(importing)
			countingImporter(w, r)
		}))
		transport := f.http.Client().Transport.(*http.Transport).Clone()
		if version == 1 {
			transport.ForceAttemptHTTP2, transport.TLSNextProto, transport.TLSClientConfig.NextProtos = false, nil, nil
		}
		defer transport.CloseIdleConnections()
		stall := func(path string, code int, reason string) {
			t.Helper()
			body, w := io.Pipe()
			defer w.Close()
			req, err := http.NewRequestWithContext(testContext(t), http.MethodPost, f.http.URL+path, body)
			if err != nil {
				t.Fatal(err)
			}
			req.ContentLength = 100
			req.Header.Set("Authorization", "Bearer admin")
			resp, err := transport.RoundTrip(req)
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()
			text, err := io.ReadAll(resp.Body)
			if err != nil || resp.ProtoMajor != version || resp.StatusCode != code || !strings.Contains(string(text), reason) {
				t.Errorf("%s %s: %d %q, %v; want %d and %q", resp.Proto, path, resp.StatusCode, text, err, code, reason)
			}
		}
		stall(configMaps, http.StatusRequestTimeout, "no data for 10ms")
		usual := f.server.cfg.RequestTimeout
		f.server.cfg.RequestTimeout = time.Second
		stall("/api/v1/nodes/n1/images", http.StatusGatewayTimeout, "of the archive reached node n1")
		stall("/api/v1/nodes/early/images", http.StatusGatewayTimeout, "of the archive reached node early")
		f.server.cfg.RequestTimeout = usual
		go func() {
			<-importing
			f.server.Close()
		}()
		stall("/api/v1/nodes/n2/images", http.StatusServiceUnavailable, "shutting down")
	}
}
