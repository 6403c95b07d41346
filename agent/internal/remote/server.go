package remote

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/gorilla/websocket"
	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/runtime"
)

// Runtime is what runs the pods.
type Runtime interface {
	// Running is nil if the container runs, else it says why it does not.
	Running(podUID, container string) error
	Exec(ctx context.Context, podUID, container string, e runtime.ExecConfig) (int, error)
	Attach(ctx context.Context, podUID, container string, e runtime.ExecConfig) error
	// Dial connects to a port of the pod's loopback device.
	Dial(ctx context.Context, podUID string, port uint16) (net.Conn, error)
}

// Config configures a Server.
type Config struct {
	Runtime Runtime
	Find    func(uid string) *corev1.Pod // nil: the pod is not on this node
	Logger  hclog.Logger
	// MaxClients limits concurrent clients. One pod may have half of them.
	MaxClients int
	// Beat is the keep-alive interval. A failed write detects a lost client even while its input is not
	// being read.
	Beat time.Duration
}

// Defaults of the configuration. One client takes less than 1 MB.
const (
	DefaultMaxClients = 1000
	DefaultBeat       = 15 * time.Second
)

// Server handles the servers' requests. It is safe for concurrent use.
type Server struct {
	cfg     Config
	limiter streamLimiter
	mux     *http.ServeMux
	// streamTimeout is how long a client may take to open its streams.
	streamTimeout time.Duration
}

// NewServer makes a Server. It starts nothing by itself.
func NewServer(cfg Config) *Server {
	s := &Server{cfg: cfg, limiter: streamLimiter{limit: cfg.MaxClients, byPod: map[string]int{}}, mux: http.NewServeMux()}
	s.streamTimeout = streamCreationTimeout
	s.mux.HandleFunc("/exec/{namespace}/{pod}/{container}", s.serveProcess(func(ctx context.Context, uid, container string, e runtime.ExecConfig) (int, error) {
		e.AwaitOutput = true
		return cfg.Runtime.Exec(ctx, uid, container, e)
	}))
	s.mux.HandleFunc("/attach/{namespace}/{pod}/{container}", s.serveProcess(func(ctx context.Context, uid, container string, e runtime.ExecConfig) (int, error) {
		return 0, cfg.Runtime.Attach(ctx, uid, container, e) // how the container ends is in the pod's status
	}))
	s.mux.HandleFunc("/dial/{namespace}/{pod}", s.serveDial)
	s.mux.HandleFunc("/portForward/{namespace}/{pod}", s.servePorts)
	return s
}

// ServeHTTP implements http.Handler.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) { s.mux.ServeHTTP(w, r) }

// streamOptions says which streams a client wants.
type streamOptions struct{ stdin, stdout, stderr, tty bool }

func parseStreamOptions(query url.Values) (o streamOptions, err error) {
	var errs []error
	for name, flag := range map[string]*bool{"stdin": &o.stdin, "stdout": &o.stdout, "stderr": &o.stderr, "tty": &o.tty} {
		if text := query.Get(name); text != "" {
			if *flag, err = strconv.ParseBool(text); err != nil {
				errs = append(errs, fmt.Errorf("%s: %q is neither true nor false", name, text))
			}
		}
	}
	if o.tty {
		o.stderr = false // a terminal has one output
	}
	return o, errors.Join(errs...)
}

// process moves the bytes of a process until that has ended, and returns its exit code.
type process func(ctx context.Context, podUID, container string, e runtime.ExecConfig) (int, error)

// serveProcess connects a client with a process in a container.
func (s *Server) serveProcess(run process) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		container := r.PathValue("container")
		uid, release, ok := s.admit(w, r)
		if !ok {
			return
		}
		defer release()
		if err := s.cfg.Runtime.Running(uid, container); err != nil {
			refuse(w, r.PathValue("pod"), container, err)
			return
		}
		c, ok := s.open(w, r)
		if !ok {
			return
		}
		defer c.close()
		config := runtime.ExecConfig{
			Args: r.URL.Query()["command"], TTY: c.options.tty, Stdin: c.stdin, Stdout: c.stdout, Stderr: c.stderr, Resize: c.sizes,
		}
		code, err := run(c.ctx, uid, container, config)
		if c.ctx.Err() != nil {
			s.cfg.Logger.Debug("a client disconnected before its process exited", "pod", r.PathValue("pod"), "container", container)
			return
		}
		c.finish(exitStatus(c, code, err))
	}
}

// An agent that has just started gets requests before it has adopted its pods. They wait for podTimeout.
const podTimeout, podPoll = 3 * time.Second, 20 * time.Millisecond

// awaitPod returns nil if the pod is not on this node.
func (s *Server) awaitPod(ctx context.Context, uid string) *corev1.Pod {
	ctx, cancel := context.WithTimeout(ctx, podTimeout)
	defer cancel()
	for {
		if pod := s.cfg.Find(uid); pod != nil || !loop.Sleep(ctx, podPoll) {
			return pod
		}
	}
}

// admit looks up the pod and acquires a slot for one more client of it.
func (s *Server) admit(w http.ResponseWriter, r *http.Request) (uid string, release func(), ok bool) {
	uid = r.URL.Query().Get("podUID")
	pod := s.awaitPod(r.Context(), uid)
	if pod == nil || pod.Namespace != r.PathValue("namespace") || pod.Name != r.PathValue("pod") {
		http.Error(w, fmt.Sprintf("pod %q is not on this node", r.PathValue("pod")), http.StatusNotFound)
		return "", nil, false
	}
	if !s.limiter.tryAcquire(uid) {
		http.Error(w, fmt.Sprintf("pod %q or its node has too many exec, attach and port-forward sessions: close some and try again", pod.Name), http.StatusTooManyRequests)
		return "", nil, false
	}
	return uid, func() { s.limiter.release(uid) }, true
}

// refuse responds with the reason why the container is not available.
func refuse(w http.ResponseWriter, pod, container string, err error) {
	code, text := http.StatusInternalServerError, err.Error()
	switch {
	case errors.Is(err, runtime.ErrNotFound), errors.Is(err, runtime.ErrNotRunning), errors.Is(err, runtime.ErrPodDead):
		code, text = http.StatusBadRequest, fmt.Sprintf("container %q of pod %q is not running", container, pod)
	}
	http.Error(w, text, code)
}

// open upgrades the connection and waits for the client's streams. After a failure the caller must not
// respond.
func (s *Server) open(w http.ResponseWriter, r *http.Request) (*client, bool) {
	o, err := parseStreamOptions(r.URL.Query())
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return nil, false
	}
	if websocket.IsWebSocketUpgrade(r) {
		return s.openWebSocket(w, r, o)
	}
	return s.openSPDY(w, r, o)
}

// printError writes a line to the client's stderr, or to its stdout if it has no stderr.
func (c *client) printError(text string) {
	if c.options.tty {
		text += "\r"
	}
	for _, w := range []io.Writer{c.stderr, c.stdout} {
		if w != nil {
			_, _ = io.WriteString(w, text+"\n") // it fails only if the client has gone
			return
		}
	}
}
