package imagesend

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/transport"

	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/support"
)

const (
	progressInterval = 2 * time.Second
	retryInterval    = time.Second
	// An import is idempotent, so it is repeated after a broken connection and at a busy node.
	attemptsBroken, attemptsBusy = 3, 25
	// restartGrace is how long a command repeats its calls to nodes whose agents are absent. An agent may be restarting.
	restartGrace = 2 * time.Second
	maxResponse  = 8 << 20
	unknownSize  = -1
)

// call is a request for the images of a node or of a namespace.
type call struct {
	method, path string
	query        url.Values
	body         *payload // may be nil
}

// payload is a body that can be sent again.
type payload struct {
	contentType string
	// size is what open will add to read, for the progress. length is the body's, or -1.
	size, length int64
	open         func(read *atomic.Int64) io.ReadCloser
}

func nodePath(node string) string { return path.Join("api/v1/nodes", node, "images") }
func namespacePath(namespace string) string {
	return path.Join("api/v1/namespaces", namespace, "images")
}

func jsonBody(value any) (*payload, error) {
	data, err := json.Marshal(value)
	open := func(*atomic.Int64) io.ReadCloser { return io.NopCloser(bytes.NewReader(data)) }
	return &payload{contentType: "application/json", length: int64(len(data)), open: open}, err
}

// statusError is a server's refusal.
type statusError struct {
	code    int
	message string
	// agentAbsent says that no server is connected to the node's agent.
	agentAbsent bool
}

func (e *statusError) Error() string { return e.message }

// codeOf returns the HTTP status of a refusal, or 0.
func codeOf(err error) int {
	if refused, ok := errors.AsType[*statusError](err); ok {
		return refused.code
	}
	return 0
}

// attemptsFor returns how many attempts a kind of error is worth.
func attemptsFor(err error) int {
	switch codeOf(err) {
	case http.StatusTooManyRequests:
		return attemptsBusy
	case 0, http.StatusServiceUnavailable:
		return attemptsBroken
	}
	return 1
}

// mayRepeat reports whether a call that has failed so often gets another attempt. All calls share restartGrace, so a
// command waits once, however many agents are absent.
func (u *Upload) mayRepeat(err error, attempts int) bool {
	if refused, ok := errors.AsType[*statusError](err); !ok || !refused.agentAbsent {
		return attempts < attemptsFor(err)
	}
	u.firstAbsence.CompareAndSwap(nil, new(time.Now()))
	return time.Since(*u.firstAbsence.Load()) < restartGrace
}

// request makes a call, with retries, and decodes the response. label begins its lines of progress.
func (u *Upload) request(ctx context.Context, label string, c call, response any) error {
	// HTTP/1.1 gives each call a connection of its own, with TCP's window. A server's HTTP/2 window is small.
	config := rest.AddUserAgent(rest.CopyConfig(u.Config), "image-import")
	config.NextProtos = []string{"http/1.1"}
	var connections http.RoundTripper // below kubectl's wrappers, through which client-go finds none
	config.WrapTransport = transport.Wrappers(func(next http.RoundTripper) http.RoundTripper {
		connections = next
		return watchServer(next)
	}, config.WrapTransport)
	client, clientErr := rest.HTTPClientFor(config)
	server, _, urlErr := rest.DefaultServerUrlFor(config)
	if err := errors.Join(clientErr, urlErr); err != nil {
		return err
	}
	// The requests do not say "Connection: close". A server would then reset an upload that it refuses,
	// and the reset can overtake the refusal.
	defer utilnet.CloseIdleConnectionsFor(connections)
	target := server.JoinPath(c.path)
	target.RawQuery = c.query.Encode()
	for attempt := 1; ; attempt++ {
		err := u.attempt(ctx, client, label, target.String(), c, response)
		if err == nil || ctx.Err() != nil || !u.mayRepeat(err, attempt) {
			return err
		}
		u.printf(u.ErrOut, "%s: retrying: %v\n", label, err)
		select {
		case <-time.After(time.Duration(attempt) * retryInterval):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (u *Upload) attempt(ctx context.Context, client *http.Client, label, target string, c call, response any) error {
	req, err := http.NewRequestWithContext(ctx, c.method, target, nil)
	if err != nil {
		return err
	}
	if body := c.body; body != nil {
		var read atomic.Int64
		req.Body, req.ContentLength = body.open(&read), body.length
		req.GetBody = func() (io.ReadCloser, error) {
			read.Store(0)
			return body.open(&read), nil
		}
		req.Header.Set("Content-Type", body.contentType)
		defer u.showProgress(label, &read, body.size)()
	}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	if export, isExport := response.(*Export); isExport && resp.StatusCode == http.StatusOK {
		return export.take(resp)
	}
	defer resp.Body.Close()
	decoder := json.NewDecoder(io.LimitReader(resp.Body, maxResponse))
	if resp.StatusCode == http.StatusOK {
		return decoder.Decode(response)
	}
	var status metav1.Status
	if decoder.Decode(&status) != nil || status.Message == "" {
		status.Message = resp.Status
	}
	isUnknownPath := resp.StatusCode == http.StatusNotFound && strings.Contains(status.Message, "could not find the requested resource")
	if isUnknownPath || resp.StatusCode == http.StatusMethodNotAllowed {
		status.Message += ". " + support.UnknownPath
	}
	agentAbsent := apierrors.HasStatusCause(&apierrors.StatusError{ErrStatus: status}, metav1.CauseType(wire.CauseAgentAbsent))
	return &statusError{code: resp.StatusCode, message: status.Message, agentAbsent: agentAbsent}
}

type counter struct{ n *atomic.Int64 }

func (c counter) Write(p []byte) (int, error) {
	c.n.Add(int64(len(p)))
	return len(p), nil
}

// showProgress prints whole lines, which suit terminals and logs, at growing intervals.
func (u *Upload) showProgress(label string, read *atomic.Int64, size int64) (stop func()) {
	done := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		for wait := progressInterval; ; wait = min(wait+wait/4, 5*progressInterval) {
			select {
			case <-done:
				return
			case <-time.After(wait):
			}
			switch n := read.Load(); {
			case size == unknownSize:
				u.printf(u.ErrOut, "%s: %s\n", label, input.FormatSize(n))
			case size == 0:
				u.printf(u.ErrOut, "%s: working\n", label)
			case n < size:
				u.printf(u.ErrOut, "%s: %s of %s (%d%%)\n", label, input.FormatSize(n), input.FormatSize(size), 100*n/size)
			default:
				u.printf(u.ErrOut, "%s: sent, waiting for the node to unpack it\n", label)
			}
		}
	})
	return func() { close(done); wg.Wait() }
}
