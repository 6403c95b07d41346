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

// Config is what a Server is made of.
type Config struct {
	Runtime Runtime
	Find    func(uid string) *corev1.Pod // nil: the pod is not on this node
	Logger  hclog.Logger
	// MaxClients bounds the clients at once. One pod's may be half of them.
	MaxClients int
	// Beat is how often a client is written to, whatever else it is sent. One that
	// has gone is found by that, even if nobody reads what it has sent last.
	Beat time.Duration
}

// Defaults of the configuration. One client takes less than 1 MB.
const (
	DefaultMaxClients = 1000
	DefaultBeat       = 15 * time.Second
)

// Server answers the servers' requests. It is safe for concurrent use.
type Server struct {
	cfg    Config
	places places
	mux    *http.ServeMux
}

// NewServer makes a Server. It starts nothing by itself.
func NewServer(cfg Config) *Server {
	s := &Server{cfg: cfg, places: places{all: cfg.MaxClients, taken: map[string]int{}}, mux: http.NewServeMux()}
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

// wish says which streams a client wants.
type wish struct{ stdin, stdout, stderr, tty bool }

func wishOf(query url.Values) (o wish, err error) {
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
		uid, leave, ok := s.enter(w, r)
		if !ok {
			return
		}
		defer leave()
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
			Args: r.URL.Query()["command"], TTY: c.wish.tty, Stdin: c.stdin, Stdout: c.stdout, Stderr: c.stderr, Resize: c.sizes,
		}
		code, err := run(c.gone, uid, container, config)
		if c.gone.Err() != nil {
			s.cfg.Logger.Debug("a client disconnected before its process exited", "pod", r.PathValue("pod"), "container", container)
			return
		}
		c.finish(outcome(c, code, err))
	}
}

// enter finds the pod and takes a place for one more client of it.
func (s *Server) enter(w http.ResponseWriter, r *http.Request) (uid string, leave func(), ok bool) {
	uid = r.URL.Query().Get("podUID")
	pod := s.cfg.Find(uid)
	if pod == nil || pod.Namespace != r.PathValue("namespace") || pod.Name != r.PathValue("pod") {
		http.Error(w, fmt.Sprintf("pod %q is not on this node", r.PathValue("pod")), http.StatusNotFound)
		return "", nil, false
	}
	if !s.places.take(uid) {
		http.Error(w, fmt.Sprintf("pod %q or its node has too many exec, attach and port-forward sessions: close some and try again", pod.Name), http.StatusTooManyRequests)
		return "", nil, false
	}
	return uid, func() { s.places.give(uid) }, true
}

// refuse says why a container cannot be entered, in words for its user.
func refuse(w http.ResponseWriter, pod, container string, err error) {
	code, text := http.StatusInternalServerError, err.Error()
	switch {
	case errors.Is(err, runtime.ErrNotFound), errors.Is(err, runtime.ErrNotRunning), errors.Is(err, runtime.ErrPodDead):
		code, text = http.StatusBadRequest, fmt.Sprintf("container %q of pod %q is not running", container, pod)
	}
	http.Error(w, text, code)
}

// open leaves HTTP and waits for the client's streams. If not ok, the client has
// its answer.
func (s *Server) open(w http.ResponseWriter, r *http.Request) (*client, bool) {
	o, err := wishOf(r.URL.Query())
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return nil, false
	}
	if websocket.IsWebSocketUpgrade(r) {
		return s.openWebSocket(w, r, o)
	}
	return s.openSPDY(w, r, o)
}

// say writes a line for a person to where errors go.
func (c *client) say(text string) {
	if c.wish.tty {
		text += "\r"
	}
	for _, w := range []io.Writer{c.stderr, c.stdout} {
		if w != nil {
			_, _ = io.WriteString(w, text+"\n") // a client that has gone does not ask
			return
		}
	}
}
