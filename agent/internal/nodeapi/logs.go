package nodeapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/runtime"
)

// logRuntime is what serving logs needs of the runtime.
type logRuntime interface {
	Logs(ctx context.Context, podUID, container string, o runtime.LogOptions) (io.ReadCloser, error)
}

// logServer serves GET /containerLogs/NAMESPACE/POD/CONTAINER?podUID=UID&...
type logServer struct {
	runtime logRuntime
	find    func(uid string) *corev1.Pod
	logger  hclog.Logger
}

func (l *logServer) handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /containerLogs/{namespace}/{pod}/{container}", l.serve)
	return mux
}

func (l *logServer) serve(w http.ResponseWriter, r *http.Request) {
	uid, container := r.URL.Query().Get("podUID"), r.PathValue("container")
	options, err := logOptions(r.URL.Query(), time.Now())
	if err != nil || uid == "" {
		http.Error(w, fmt.Sprintf("bad log request: %v", errors.Join(err)), http.StatusBadRequest)
		return
	}
	pod := l.find(uid)
	if pod != nil && (pod.Namespace != r.PathValue("namespace") || pod.Name != r.PathValue("pod")) {
		http.Error(w, "the pod name does not match its UID", http.StatusNotFound)
		return
	}
	if options.Previous {
		options.Attempt = attemptOfLastState(statusOf(pod, container))
	}
	logs, err := l.runtime.Logs(r.Context(), uid, container, options)
	switch {
	case errors.Is(err, runtime.ErrNotFound):
		code, text := logMissing(pod, r.PathValue("pod"), container, options.Previous)
		http.Error(w, text, code)
		return
	case err != nil:
		l.logger.Warn("logs", "pod", r.PathValue("pod"), "container", container, "error", err)
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	defer logs.Close()
	// A read blocks for new lines, and ignores the request's context.
	stop := context.AfterFunc(r.Context(), func() { logs.Close() })
	defer stop()
	w.Header().Set("Content-Type", "text/plain")
	w.WriteHeader(http.StatusOK)
	if err := copyLogs(w, logs); err != nil { // also when the agent stops
		l.logger.Debug("log stream interrupted", "pod", r.PathValue("pod"), "error", err)
		panic(http.ErrAbortHandler) // the reader must see that it broke
	}
}

// statusOf returns the status of a container, which is empty if the pod is nil or has none for it.
func statusOf(pod *corev1.Pod, container string) corev1.ContainerStatus {
	if pod == nil {
		return corev1.ContainerStatus{}
	}
	all := &pod.Status
	for _, s := range slices.Concat(all.InitContainerStatuses, all.ContainerStatuses, all.EphemeralContainerStatuses) {
		if s.Name == container {
			return s
		}
	}
	return corev1.ContainerStatus{}
}

// attemptOfLastState returns the attempt whose end is in lastState, which is what "previous" means to a kubelet.
// It returns nil if the status has no lastState.
func attemptOfLastState(s corev1.ContainerStatus) *int {
	last := s.LastTerminationState.Terminated
	if last == nil {
		return nil
	}
	latest := int(s.RestartCount)
	if s.State.Waiting != nil && last.ContainerID == s.ContainerID { // its restart has not begun
		return &latest
	}
	return new(latest - 1)
}

// copyLogs flushes after each read.
func copyLogs(w http.ResponseWriter, logs io.Reader) error {
	control := http.NewResponseController(w)
	if err := control.Flush(); err != nil {
		return err
	}
	buf := make([]byte, 32<<10)
	for {
		n, err := logs.Read(buf)
		if l, ok := logs.(interface{ Lost() error }); ok && l.Lost() != nil {
			return l.Lost()
		}
		if n > 0 {
			if _, err := w.Write(buf[:n]); err != nil {
				return err
			}
			if err := control.Flush(); err != nil {
				return err
			}
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
	}
}

// logMissing explains why there is no log, in the kubelet's words.
func logMissing(pod *corev1.Pod, name, container string, previous bool) (int, string) {
	if previous {
		return http.StatusBadRequest, fmt.Sprintf("previous terminated container %q in pod %q not found", container, name)
	}
	if pod == nil {
		return http.StatusNotFound, fmt.Sprintf("pod %q is not on this node", name)
	}
	state := statusOf(pod, container).State
	if end := state.Terminated; end != nil { // mostly one that failed to start
		cause := cmp.Or(end.Message, end.Reason)
		return http.StatusBadRequest, fmt.Sprintf("container %q in pod %q has no log: %s", container, name, cause)
	}
	reason := "ContainerCreating"
	if state.Waiting != nil && state.Waiting.Reason != "" {
		reason = state.Waiting.Reason
	}
	return http.StatusBadRequest, fmt.Sprintf("container %q in pod %q is waiting to start: %s", container, name, reason)
}

func logOptions(q url.Values, now time.Time) (runtime.LogOptions, error) {
	var o runtime.LogOptions
	var errs []error
	flag := func(name string) bool {
		if !q.Has(name) {
			return false
		}
		v, err := strconv.ParseBool(q.Get(name))
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %q is neither true nor false", name, q.Get(name)))
		}
		return v
	}
	number := func(name string) (int64, bool) {
		if !q.Has(name) {
			return 0, false
		}
		v, err := strconv.ParseInt(q.Get(name), 10, 64)
		if err != nil || v < 0 {
			errs = append(errs, fmt.Errorf("%s: %q is not a non-negative integer", name, q.Get(name)))
		}
		return v, true
	}
	o.Follow, o.Previous, o.Timestamps = flag("follow"), flag("previous"), flag("timestamps")
	if n, ok := number("tailLines"); ok {
		o.TailLines = &n
	}
	o.LimitBytes, _ = number("limitBytes")
	if n, ok := number("sinceSeconds"); ok {
		o.SinceTime = now.Add(-time.Duration(n) * time.Second)
	}
	if text := q.Get("sinceTime"); text != "" {
		t, err := time.Parse(time.RFC3339Nano, text)
		if err != nil {
			errs = append(errs, fmt.Errorf("sinceTime: %w", err))
		}
		o.SinceTime = t
	}
	return o, errors.Join(errs...)
}
