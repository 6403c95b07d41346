package apiclient

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/support"
)

// ResponseError is a server's response that is no success.
type ResponseError struct {
	// Status is the HTTP status code.
	Status  int
	message string
	// explained is set if the message is a handler's own, which shows that the server knows the path.
	explained bool
}

func (e *ResponseError) Error() string { return e.message }

// answerError reads a response that is no success, and returns it as a *ResponseError.
func answerError(method, path string, resp *http.Response) error {
	body, err := io.ReadAll(io.LimitReader(resp.Body, wire.MaxSmall))
	if err != nil {
		return fmt.Errorf("%s %s: %s: %w", method, path, resp.Status, err)
	}
	var refusal wire.Error
	if json.Unmarshal(body, &refusal) == nil && refusal.Message != "" {
		return &ResponseError{Status: resp.StatusCode, message: refusal.Message, explained: true}
	}
	message := fmt.Sprintf("%s %s: %s: %s", method, path, resp.Status, bytes.TrimSpace(body))
	return &ResponseError{Status: resp.StatusCode, message: message}
}

// IsUnknownPath reports whether the server has no handler for the request, as in an earlier release.
func IsUnknownPath(err error) bool {
	if response, ok := errors.AsType[*ResponseError](err); ok {
		return response.Status == http.StatusNotFound && !response.explained
	}
	status, ok := errors.AsType[*apierrors.StatusError](err)
	if !ok || !apierrors.IsNotFound(status) {
		return false
	}
	namesObject := status.ErrStatus.Details != nil && status.ErrStatus.Details.Name != ""
	return !namesObject && strings.HasPrefix(status.ErrStatus.Message, unknownPathMessage)
}

// unknownPathMessage is what Kubernetes' servers and clients say of a 404 that is about no object.
const unknownPathMessage = "the server could not find the requested resource"

// ExplainUnknownPath gives all commands one explanation of a server that lacks a feature. It returns other errors unchanged.
func ExplainUnknownPath(err error) error {
	if !IsUnknownPath(err) {
		return err
	}
	// It does not wrap err, because kubectl prints only the status of a StatusError.
	return errors.New(err.Error() + "\n" + support.UnknownPath)
}
