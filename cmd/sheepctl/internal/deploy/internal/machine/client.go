package machine

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"

	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/dialogue"
)

// Requests go through client-go's REST client, over the transport of client_ssh.go. Its typed clients would
// drop the text of a response that is no Status, and cannot name Shepherd's own routes.

const (
	// AnyServer is the host of a request that another server may get, if the machine's own does not respond.
	AnyServer      = "any-server:443"
	requestTimeout = 30 * time.Second
	maxAttempts    = 5
)

// UnlessAbsent is for an object that may be gone.
func UnlessAbsent(err error) error {
	if apierrors.IsNotFound(err) {
		return nil
	}
	return err
}

// newRequest returns a request for any server. A path that begins with HOST:PORT is for that server alone.
func (h *Host) newRequest(method, path string, in any) (*rest.Request, error) {
	if strings.HasPrefix(path, "/") {
		path = AnyServer + path
	}
	target, err := url.Parse("https://" + path)
	if err != nil {
		return nil, err
	}
	client := &http.Client{
		Transport:     h.Transport,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	server := &url.URL{Scheme: target.Scheme, Host: target.Host}
	content := rest.ClientContentConfig{ContentType: runtime.ContentTypeJSON}
	req := rest.NewRequestWithClient(server, "", content, client).Verb(method).RequestURI(target.RequestURI())
	req.MaxRetries(0) // see mayRepeat
	req.SetHeader("User-Agent", "sheepctl").SetHeader("Content-Type", runtime.ContentTypeJSON)
	if method == http.MethodPatch {
		req.SetHeader("Content-Type", string(types.MergePatchType))
	}
	if in == nil {
		return req, nil
	}
	body, err := json.Marshal(in)
	return req.Body(body), err
}

// HTTPClient is for the typed clients of other packages. Like Request, it sends nothing once the lease is lost.
func (h *Host) HTTPClient() *http.Client { return &http.Client{Transport: leasedTransport{h}} }

type leasedTransport struct{ host *Host }

func (t leasedTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	err := t.host.Link.CheckLease()
	if err == nil {
		return t.host.Transport.RoundTrip(req)
	}
	if req.Body != nil {
		err = errors.Join(err, req.Body.Close())
	}
	return nil, err
}

// mayRepeat reports whether a failed request is sent again. client-go's own rule does not know the
// errors of an SSH session that ends.
func mayRepeat(method string, err error) bool {
	if _, responded := errors.AsType[*apierrors.StatusError](err); responded {
		// This is the header Retry-After. A server drops it, but keeps the body, if a write may have been made.
		_, invited := apierrors.SuggestsClientDelay(err)
		return invited
	}
	connected := !errors.Is(err, ErrNoServer) && !errors.As(err, &exitError{})
	return connected && method == http.MethodGet
}

// refusalText is the message of a response that is no success.
func refusalText(method, path string, code int, body []byte) string {
	status := metav1.Status{Message: fmt.Sprintf("%s %s: %d %s: %.300s", method, path, code, http.StatusText(code), body)}
	_ = json.Unmarshal(body, &status) // if the response has a message of its own
	if code == http.StatusTooManyRequests && status.Details != nil && len(status.Details.Causes) > 0 {
		status.Message += " " + status.Details.Causes[0].Message // it names the disruption budget
	}
	return input.Printable(status.Message)
}

// send returns the body of a successful response. Any other response is an *apierrors.StatusError.
func send(ctx context.Context, method string, req *rest.Request) ([]byte, error) {
	body, err := req.DoRaw(ctx)
	switch err := err.(type) {
	case *url.Error: // its URL may name AnyServer
		return nil, err.Err
	case *apierrors.StatusError:
		err.ErrStatus.Message = refusalText(method, req.URL().Path, int(err.ErrStatus.Code), body)
	}
	return body, err
}

type userKey struct{}

// OnBehalfOf gives the requests of a context a user's name, unless that is "". They keep an administrator's permissions.
func OnBehalfOf(ctx context.Context, user string) context.Context {
	return context.WithValue(ctx, userKey{}, user)
}

// Request waits as long as the server works on it. in and out may be nil.
func (s *Service) Request(ctx context.Context, method, path string, in, out any) error {
	req, err := s.Host.newRequest(method, path, in)
	if err != nil {
		return dialogue.Permanent(err)
	}
	if user, _ := ctx.Value(userKey{}).(string); user != "" {
		req.SetHeader("Impersonate-User", user).SetHeader("Impersonate-Group", "system:masters")
	}
	var body []byte
	attempts := 0
	_ = dialogue.Poll(ctx, time.Second, func(ctx context.Context) (bool, error) { // the last failure says more than a timeout
		if lost := s.Host.Link.CheckLease(); lost != nil {
			err = dialogue.Permanent(lost)
			return true, nil
		}
		attempts++
		body, err = send(ctx, method, req)
		return err == nil || attempts == maxAttempts || !mayRepeat(method, err), nil
	})
	if err != nil || out == nil {
		return err
	}
	return json.Unmarshal(body, out)
}

// Call is Request with a timeout.
func (s *Service) Call(ctx context.Context, method, path string, in, out any) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if err := s.Request(ctx, method, path, in, out); err != nil {
		return fmt.Errorf("the API at %s: %w", s.Host.Label, err)
	}
	return nil
}
