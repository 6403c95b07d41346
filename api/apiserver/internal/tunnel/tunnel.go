// Package tunnel connects a server to agents, pods and Services. Every agent holds a multiplexed
// stream to every server, and dials pods on the server's behalf. So any replica can use the
// tunnel, and none needs a route into the pod network.
package tunnel

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	// notReadyTimeout is the dial timeout for a NotReady node. Its agent may be alive: a full
	// disk also makes a node NotReady.
	notReadyTimeout = time.Second
	// maxAgentError limits the error text that is read from an agent, in bytes.
	maxAgentError = 4 << 10
	// unknownPath is http.ServeMux's response to a path that an older agent lacks.
	unknownPath = "404 page not found"
)

// ErrNoStream is what Config.DialAgent wraps when the agent is not connected.
var ErrNoStream = errors.New("the node's agent is not connected")

// Config is what a Tunnel needs. All fields are required.
type Config struct {
	// DialAgent opens a stream to a node's agent, and waits for the agent until ctx ends.
	DialAgent func(ctx context.Context, node string) (net.Conn, error)
	// Generation is Streams.Generation.
	Generation  func() uint64
	DialTimeout time.Duration // for the agent of a Ready node
	Store       *fsm.Store
	Index       *index.Index
	Decoder     *resource.Decoder
}

// Tunnel is safe for concurrent use.
type Tunnel struct {
	cfg    Config
	agents *http.Transport // the host of a URL is a node's name
}

// New returns a Tunnel. It starts no goroutine.
func New(cfg Config) *Tunnel {
	t := &Tunnel{cfg: cfg}
	// A new stream costs less than finding out whether an old one still works.
	t.agents = &http.Transport{DialContext: t.dialAgent, DisableKeepAlives: true, DisableCompression: true}
	return t
}

// Generation changes when the connections of Transport should get no further requests.
func (t *Tunnel) Generation() uint64 { return t.cfg.Generation() }

func (t *Tunnel) dialAgent(ctx context.Context, _, addr string) (net.Conn, error) {
	name, _, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	node, found, err := resource.Get[*corev1.Node](t.cfg.Decoder, t.cfg.Store.View(), "nodes", "", name)
	timeout := t.cfg.DialTimeout
	if err != nil || !found || !wire.NodeReady(node) {
		timeout = min(timeout, notReadyTimeout)
	}
	if err == nil && found && ctx.Value(unlessAbsent{}) != nil {
		ctx = withSignsOfAbsence(ctx, node)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return t.cfg.DialAgent(ctx, name)
}

// Get is Send for a GET request.
func (t *Tunnel) Get(ctx context.Context, target *url.URL) (*http.Response, error) {
	return t.Send((&http.Request{Method: http.MethodGet, URL: target, Header: http.Header{}}).WithContext(ctx))
}

// Upgrade asks an agent to switch protocols, and returns the stream and the response header.
// Once it has returned, ctx no longer affects the stream.
func (t *Tunnel) Upgrade(ctx context.Context, method string, target *url.URL, header http.Header) (io.ReadWriteCloser, http.Header, error) {
	resp, err := t.Send((&http.Request{Method: method, URL: target, Header: header}).WithContext(ctx))
	if err != nil {
		return nil, nil, err
	}
	stream, ok := resp.Body.(io.ReadWriteCloser)
	if !ok {
		resp.Body.Close()
		return nil, nil, apierrors.NewInternalError(fmt.Errorf("node %s did not switch protocols", target.Host))
	}
	return stream, resp.Header, nil
}

// Send sends a request to the agent of the node that is the URL's host. Any status but 200 and
// 101 is an error.
func (t *Tunnel) Send(req *http.Request) (*http.Response, error) {
	ctx, node := req.Context(), req.URL.Host
	resp, err := t.agents.RoundTrip(req)
	switch {
	case errors.Is(err, errAbsent):
		return nil, absent(node)
	case errors.Is(err, ErrNoStream):
		return nil, Unreachable(node, ErrNoStream)
	case err != nil && ctx.Err() != nil:
		return nil, ctx.Err()
	case err != nil:
		return nil, Unreachable(node, err)
	case resp.StatusCode == http.StatusOK, resp.StatusCode == http.StatusSwitchingProtocols:
		return resp, nil
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxAgentError))
	if err != nil {
		return nil, Unreachable(node, err)
	}
	if resp.StatusCode == http.StatusNotFound && strings.TrimSpace(string(text)) == unknownPath {
		return nil, unsupported(node)
	}
	return nil, agentError(resp.StatusCode, strings.TrimSpace(string(text)))
}

// unsupported is the 503 for a path that a node's agent lacks.
func unsupported(node string) error {
	err := apierrors.NewServiceUnavailable(fmt.Sprintf("the agent of node %s has an earlier version, which cannot do this: upgrade it", node))
	err.ErrStatus.Details = &metav1.StatusDetails{Causes: []metav1.StatusCause{{
		Type: metav1.CauseType(wire.CauseUnsupported), Message: "the agent lacks this path",
	}}}
	return err
}

// causeAbsent marks the 503 for errAbsent.
const causeAbsent = metav1.CauseType(wire.CauseAgentAbsent)

func absent(node string) error {
	err := apierrors.NewServiceUnavailable(Unreachable(node, ErrNoStream).Error())
	err.ErrStatus.Details = &metav1.StatusDetails{Causes: []metav1.StatusCause{{Type: causeAbsent, Message: errAbsent.Error()}}}
	return err
}

// Unreachable is the 503 for a node that does not respond. It has no Retry-After: clients would
// retry for a minute before they show it.
func Unreachable(node string, err error) error {
	return apierrors.NewServiceUnavailable(fmt.Sprintf("node %s cannot be reached: %v", node, err))
}

// agentError is an agent's refusal as an answer of this API.
func agentError(code int, text string) error {
	switch {
	case code == http.StatusBadRequest, code == http.StatusForbidden: // 403 is SPDY's refusal of all offered protocols
		return apierrors.NewBadRequest(text)
	case code == http.StatusNotFound:
		err := apierrors.NewNotFound(schema.GroupResource{Resource: "pods/log"}, "")
		err.ErrStatus.Message = text
		return err
	case code == http.StatusTooManyRequests:
		return apierrors.NewTooManyRequestsError(text)
	case code == http.StatusServiceUnavailable:
		return apierrors.NewServiceUnavailable(text)
	}
	return &apierrors.StatusError{ErrStatus: metav1.Status{
		Status: metav1.StatusFailure, Code: http.StatusInternalServerError, Reason: metav1.StatusReasonInternalError,
		Message: fmt.Sprintf("the node responded with %d: %s", code, text),
	}}
}
