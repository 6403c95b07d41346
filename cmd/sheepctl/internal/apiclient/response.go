package apiclient

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cmd/internal/support"
)

// naming adds the request to an error, unless that is a handler's own message or has the URL already.
func naming(method, path string, err error) error {
	response, responded := errors.AsType[*rpc.ResponseError](err)
	_, hasURL := errors.AsType[*url.Error](err)
	hasMessage := responded && response.Message != ""
	if err == nil || hasURL || hasMessage {
		return err
	}
	path, _, _ = strings.Cut(path, "?")
	return fmt.Errorf("%s %s: %w", method, path, err)
}

// IsUnknownPath reports whether the server has no handler for the request, as in an earlier release.
func IsUnknownPath(err error) bool {
	if response, ok := errors.AsType[*rpc.ResponseError](err); ok {
		return response.Status == http.StatusNotFound && response.Message == "" // a handler would have given one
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
