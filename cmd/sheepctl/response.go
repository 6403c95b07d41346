package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/shepherd-project/shepherd/api/wire"
)

// responseError is a server's response that is no success.
type responseError struct {
	status  int
	message string
	// explained is set if the message is a handler's own, which shows that the server knows the path.
	explained bool
}

func (e *responseError) Error() string { return e.message }

// answerError reads a response that is no success, and returns it as a *responseError.
func answerError(method, path string, resp *http.Response) error {
	body, err := io.ReadAll(io.LimitReader(resp.Body, wire.MaxSmall))
	if err != nil {
		return fmt.Errorf("%s %s: %s: %w", method, path, resp.Status, err)
	}
	var refusal wire.Error
	if json.Unmarshal(body, &refusal) == nil && refusal.Message != "" {
		return &responseError{status: resp.StatusCode, message: refusal.Message, explained: true}
	}
	message := fmt.Sprintf("%s %s: %s: %s", method, path, resp.Status, bytes.TrimSpace(body))
	return &responseError{status: resp.StatusCode, message: message}
}

// isUnknownPath reports whether the server has no handler for the request, as in an earlier release.
func isUnknownPath(err error) bool {
	response, ok := errors.AsType[*responseError](err)
	return ok && response.status == http.StatusNotFound && !response.explained
}
