// Package rpc is the client and the server of Shepherd's own HTTP routes, whose requests and responses are JSON.
//
// A Handler reports a failure as a wire.Error. A client also reads the two other forms that reach it: a Kubernetes Status,
// from what the routes share with the API, and plain text, from agents and from a server that lacks the route.
// The caller chooses the connection, the credentials and the timeout.
package rpc

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"

	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/api/wire"
)

// These limit the plain text and the message of a failure in an error, in bytes. A node may be hostile, and its
// errors go into findings.
const maxText, maxMessage = 1 << 10, 8 << 10

// Send is the RoundTrip of a transport, or the Do of a client.
type Send func(*http.Request) (*http.Response, error)

// Request is one call of a route.
type Request struct {
	Method string // "" means GET
	URL    string
	Body   any // sent as JSON, unless it is nil
	Header http.Header
	// Limit is the size limit of the response, in bytes. Zero means wire.MaxSmall.
	Limit int64
}

// Call sends a request, and decodes the response. It returns the errors of Open unchanged.
func Call[Out any](ctx context.Context, send Send, req Request) (Out, error) {
	var out Out
	err := CallInto(ctx, send, req, &out)
	return out, err
}

// CallInto is Call for a caller that has a pointer to the result. If out is nil, the response may have any body.
func CallInto(ctx context.Context, send Send, req Request, out any) error {
	body, err := Open(ctx, send, req)
	if err != nil {
		return err
	}
	defer body.Close() // read-only
	limit := cmp.Or(req.Limit, wire.MaxSmall)
	data, err := io.ReadAll(io.LimitReader(body, limit+1))
	switch {
	case out == nil:
		return nil
	case err != nil:
		return fmt.Errorf("read the response: %w", err)
	case int64(len(data)) > limit:
		return fmt.Errorf("the response is larger than %d bytes", limit)
	}
	if err := json.Unmarshal(data, out); err != nil {
		return fmt.Errorf("unexpected response: %w", err)
	}
	return nil
}

// Open sends a request, and returns the body of the response, whose size is not limited. It returns the error of send
// unchanged, and a *ResponseError for a status other than 2xx.
func Open(ctx context.Context, send Send, req Request) (io.ReadCloser, error) {
	var body io.Reader
	if req.Body != nil {
		data, err := json.Marshal(req.Body)
		if err != nil {
			return nil, fmt.Errorf("encode the request: %w", err)
		}
		body = bytes.NewReader(data)
	}
	r, err := http.NewRequestWithContext(ctx, req.Method, req.URL, body)
	if err != nil {
		return nil, err
	}
	if r.Method != http.MethodGet {
		r.Header.Set("Content-Type", "application/json")
	}
	maps.Copy(r.Header, req.Header)
	res, err := send(r)
	if err != nil {
		return nil, err
	}
	if res.StatusCode/100 != 2 {
		defer res.Body.Close() // read-only
		return nil, ErrorOf(res)
	}
	return res.Body, nil
}

// ResponseError is a response that is no success. A Handler that returns one does not pass its status on.
type ResponseError struct {
	Status int
	// Message is that of a wire.Error or a Kubernetes Status. Without one it is "", and Text is the beginning of the body.
	Message, Text string
}

func (e *ResponseError) Error() string {
	if e.Message != "" {
		return e.Message
	}
	status := fmt.Sprint(e.Status, " ", http.StatusText(e.Status))
	if e.Text == "" {
		return status
	}
	return status + ": " + e.Text
}

// ErrorOf reads a response that is no success. The error has a *ResponseError, and the response's wire.Cause.
func ErrorOf(res *http.Response) error {
	body, _ := io.ReadAll(io.LimitReader(res.Body, wire.MaxSmall)) // the status is the result, also if the rest is cut off
	failure := &ResponseError{Status: res.StatusCode}
	var said wire.Error
	if json.Unmarshal(body, &said) == nil && said.Message != "" {
		failure.Message = input.Clip(said.Message, maxMessage)
	} else {
		failure.Text = input.Clip(string(bytes.TrimSpace(body)), maxText)
	}
	return wire.WithCause(failure, cmp.Or(said.Cause, wire.Cause(res.Header.Get(wire.HeaderCause))))
}

// ResponseStatus returns the status of the *ResponseError in err, or 0.
func ResponseStatus(err error) int {
	if failure, ok := errors.AsType[*ResponseError](err); ok {
		return failure.Status
	}
	return 0
}

// LeaderMessage returns the reason for which the leader has refused a forwarded request.
func LeaderMessage(res *wire.Response) string {
	var said wire.Error
	if json.Unmarshal(res.Body, &said) != nil || said.Message == "" {
		return fmt.Sprintf("the leader responded with status %d", res.Status)
	}
	return said.Message
}
