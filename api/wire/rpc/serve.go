package rpc

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
)

// bodyTimeout is the read timeout of a request's body.
const bodyTimeout = 10 * time.Second

var (
	// ErrUnreadable is part of the error for a body that is too large, truncated or late.
	ErrUnreadable = errors.New("read the request")
	// ErrMalformed is part of the error for a body that cannot be decoded.
	ErrMalformed = errors.New("malformed request")
)

// Handler serves a route. It either sends a response, or returns an error, which is then sent as a wire.Error with the
// status of StatusOf.
type Handler func(http.ResponseWriter, *http.Request) error

func (h Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if err := h(w, r); err != nil {
		_ = Respond(w, StatusOf(err), wire.Error{Message: err.Error()}) // strings always encode
	}
}

// JSON returns the Handler of a route whose request has a body of at most limit bytes.
func JSON[In, Out any](limit int64, serve func(*http.Request, In) (Out, error)) Handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		in, err := ReadJSON[In](w, r, limit)
		if err != nil {
			return err
		}
		out, err := serve(r, in)
		if err != nil {
			return err
		}
		return Respond(w, http.StatusOK, out)
	}
}

// NoBody returns the Handler of a route whose request has no body.
func NoBody[Out any](serve func(*http.Request) (Out, error)) Handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		out, err := serve(r)
		if err != nil {
			return err
		}
		return Respond(w, http.StatusOK, out)
	}
}

// Plain returns the Handler of a route that reports its own failures, as a stream does.
func Plain(serve http.HandlerFunc) Handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		serve(w, r)
		return nil
	}
}

// ReadJSON is ReadBody, and decodes the body.
func ReadJSON[In any](w http.ResponseWriter, r *http.Request, limit int64) (in In, _ error) {
	body, err := ReadBody(w, r, limit)
	if err != nil {
		return in, err
	}
	if err := json.Unmarshal(body, &in); err != nil {
		return in, Errorf(http.StatusBadRequest, "%w: %w", ErrMalformed, err)
	}
	return in, nil
}

// ReadBody reads a small body, which has to arrive within bodyTimeout.
func ReadBody(w http.ResponseWriter, r *http.Request, limit int64) ([]byte, error) {
	setDeadline := func(deadline time.Time) error {
		if err := http.NewResponseController(w).SetReadDeadline(deadline); !errors.Is(err, http.ErrNotSupported) {
			return err
		}
		return nil
	}
	var body []byte
	err := setDeadline(time.Now().Add(bodyTimeout))
	if err == nil {
		body, err = io.ReadAll(http.MaxBytesReader(w, r.Body, limit))
	}
	if err == nil {
		err = setDeadline(time.Time{})
	}
	if err != nil {
		const why = "the body is larger than %d bytes, was truncated or took longer than %v"
		return nil, Errorf(http.StatusBadRequest, "%w: "+why+" (%w)", ErrUnreadable, limit, bodyTimeout, err)
	}
	return body, nil
}

// Respond sends a value as one line of JSON. If it returns an error, it has sent nothing.
func Respond(w http.ResponseWriter, status int, value any) error {
	body, err := json.Marshal(value)
	if err != nil {
		return Errorf(http.StatusInternalServerError, "encode the response: %w", err)
	}
	Relay(w, &wire.Response{Status: status, Body: append(body, '\n')})
	return nil
}

// Relay sends the status and the JSON with which the leader has responded.
func Relay(w http.ResponseWriter, res *wire.Response) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(res.Status)
	_, _ = w.Write(res.Body) // if it fails, the client has gone
}

// StatusError is an error with the status that a Handler sends for it.
type StatusError struct {
	error
	Status int
}

func (e *StatusError) Unwrap() error { return e.error }

// Errorf is fmt.Errorf for a *StatusError.
func Errorf(status int, format string, args ...any) error {
	return &StatusError{fmt.Errorf(format, args...), status}
}

// StatusOf returns the status of the outermost *StatusError. Any other error is the cluster's problem and not the caller's,
// and has the status 503, with which a client tries another server.
func StatusOf(err error) int {
	if e, ok := errors.AsType[*StatusError](err); ok {
		return e.Status
	}
	return http.StatusServiceUnavailable
}
