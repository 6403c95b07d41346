package deploy

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"
)

const (
	// anyServer is the host of a request that another server may get, if the machine's own does not respond.
	anyServer      = "any-server:443"
	requestTimeout = 30 * time.Second
	maxAttempts    = 5
)

// statusError is a response that is no success.
type statusError struct {
	status  int
	Message string
	Details struct{ Causes []struct{ Message string } }
}

func (e *statusError) Error() string {
	if e.status == http.StatusTooManyRequests && len(e.Details.Causes) > 0 { // it names the disruption budget
		return printable(e.Message + " " + e.Details.Causes[0].Message)
	}
	return printable(e.Message)
}

func hasStatus(err error, status int) bool {
	refusal, ok := errors.AsType[*statusError](err)
	return ok && refusal.status == status
}

func isAbsent(err error) bool { return hasStatus(err, http.StatusNotFound) }

// unlessAbsent is for an object that may be gone, and for a route that earlier releases lack.
func unlessAbsent(err error) error {
	if isAbsent(err) {
		return nil
	}
	return err
}

// attempt sends one request. A path that begins with HOST:PORT is for that server alone. again says that the
// request has failed, and may be repeated.
func (s *service) attempt(ctx context.Context, method, path string, in, out any) (again bool, err error) {
	var body []byte
	if in != nil {
		body, err = json.Marshal(in)
	}
	if strings.HasPrefix(path, "/") {
		path = anyServer + path
	}
	req, errURL := http.NewRequestWithContext(ctx, method, "https://"+path, bytes.NewReader(body))
	if err := errors.Join(err, errURL, s.host.run.lease.check()); err != nil {
		return false, permanent{err}
	}
	req.Header = http.Header{"User-Agent": {"sheepctl"}, "Content-Type": {"application/json"}}
	if method == http.MethodPatch {
		req.Header.Set("Content-Type", "application/merge-patch+json")
	}
	resp, err := s.host.transport.RoundTrip(req)
	if err != nil {
		connected := !errors.Is(err, errNoServer) && !errors.As(err, &exitError{})
		return connected && method == http.MethodGet, err
	}
	defer resp.Body.Close()
	if body, err = io.ReadAll(resp.Body); err != nil {
		return method == http.MethodGet, err
	}
	if resp.StatusCode/100 != 2 {
		refusal := &statusError{status: resp.StatusCode}
		refusal.Message = fmt.Sprintf("%s %s: %s: %.300s", method, req.URL.Path, resp.Status, body)
		_ = json.Unmarshal(body, refusal) // if the response has a message of its own
		return resp.Header.Get("Retry-After") != "", refusal
	}
	if out == nil {
		return false, nil
	}
	return false, json.Unmarshal(body, out)
}

// request waits as long as the server works on it. in and out may be nil.
func (s *service) request(ctx context.Context, method, path string, in, out any) error {
	for n := 1; ; n++ {
		again, err := s.attempt(ctx, method, path, in, out)
		if !again || n == maxAttempts || sleep(ctx, time.Second) != nil {
			return err
		}
	}
}

// call is request with a timeout.
func (s *service) call(ctx context.Context, method, path string, in, out any) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if err := s.request(ctx, method, path, in, out); err != nil {
		return fmt.Errorf("the API at %s: %w", s.host.label, err)
	}
	return nil
}
