package workload

import (
	"errors"
	"fmt"
	"net/http"
)

// StatusError is a response that is no success.
type StatusError struct {
	Code int
	Text string
	// Retry says that it had the header Retry-After.
	Retry bool
}

func (e *StatusError) Error() string { return fmt.Sprintf("status %d: %s", e.Code, e.Text) }

// HasCode reports whether err is a response with the status code.
func HasCode(err error, code int) bool {
	status, ok := errors.AsType[*StatusError](err)
	return ok && status.Code == code
}

// ChangedNothing reports whether err promises that a write has not happened, and never will.
func ChangedNothing(err error) bool {
	status, ok := errors.AsType[*StatusError](err)
	return ok && (status.Code < http.StatusInternalServerError || status.Code == http.StatusServiceUnavailable && status.Retry)
}
