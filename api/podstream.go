package api

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

// isPodStream says whether the request is for the streams of a running pod.
func (i requestInfo) isPodStream() bool {
	return i.isResource() && i.Kind.Resource == "pods" && slices.Contains([]string{"exec", "attach", "portforward"}, i.Subresource)
}

// servePodStream lets a client and the agent of a pod's node speak with each other:
// both leave HTTP, and their bytes are passed on as they come.
func (s *Server) servePodStream(w http.ResponseWriter, r *http.Request, info requestInfo) {
	if err := checkUpgrade(r); err != nil {
		s.writeError(w, r, err)
		return
	}
	info.Verb = "create" // also of a WebSocket, which opens with a GET: whoever may only read may not do this
	pod, err := s.authorizedPod(r, info)
	if err != nil {
		s.writeError(w, r, err)
		return
	}
	target, err := streamTarget(pod, info)
	if err == nil {
		err = admitConnect(s.Admission, s.cfg.Store.View(), w, r, info)
	}
	if err != nil {
		s.writeError(w, r, err)
		return
	}
	ctx, cancel := s.whileOpen(r)
	defer cancel()
	agent, header, err := s.tunnel.Upgrade(ctx, r.Method, target, upgradeHeader(r))
	if err != nil {
		s.writeError(w, r, err)
		return
	}
	defer agent.Close()
	client, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		s.writeError(w, r, apierrors.NewInternalError(fmt.Errorf("hijack the HTTP connection: %w", err)))
		return
	}
	defer client.Close()
	defer context.AfterFunc(ctx, func() { client.Close(); agent.Close() })()
	if rec, ok := w.(*recorder); ok {
		rec.answer(http.StatusSwitchingProtocols)
	}
	if err := switchProtocols(client, header); err == nil {
		join(client, buffered.Reader, agent)
	}
}

// errForeignPage refuses what a page of another server asks for. A browser adds its
// user's certificate, whoever wrote the page.
func errForeignPage(r *http.Request) error {
	return apierrors.NewForbidden(schema.GroupResource{}, "", fmt.Errorf("cross-origin request from %s is forbidden", cmp.Or(r.Header.Get("Origin"), "another server")))
}

// checkUpgrade refuses what cannot become a stream. A browser opens a WebSocket with a
// GET, which is otherwise harmless: only pages of this server may, and of the user's own
// machine. Go's older WebSocket client has to name a page, and calls itself http://localhost.
func checkUpgrade(r *http.Request) error {
	if r.ProtoMajor != 1 || !strings.Contains(strings.ToLower(r.Header.Get("Connection")), "upgrade") {
		return apierrors.NewBadRequest("Upgrade request required: this path needs a SPDY or WebSocket client, such as kubectl exec")
	}
	if origin := r.Header.Get("Origin"); origin != "" {
		if u, err := url.Parse(origin); err != nil || !strings.EqualFold(u.Host, r.Host) && u.Hostname() != "localhost" {
			return errForeignPage(r)
		}
	}
	return nil
}

// streamTarget is the agent's URL for what the request asks for.
func streamTarget(pod *corev1.Pod, info requestInfo) (*url.URL, error) {
	switch {
	case pod.Spec.NodeName == "":
		return nil, apierrors.NewBadRequest(fmt.Sprintf("pod %s does not have a host assigned", pod.Name))
	case pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed:
		return nil, apierrors.NewBadRequest(fmt.Sprintf("pod %s has terminated; current phase is %s", pod.Name, pod.Status.Phase))
	}
	out, path := url.Values{"podUID": {string(pod.UID)}}, "/portForward/"+pod.Namespace+"/"+pod.Name
	if info.Subresource == "portforward" {
		if ports := info.Query["ports"]; len(ports) > 0 {
			out["ports"] = ports // read by the agent
		}
	} else {
		container, err := logContainer(pod, info.Query.Get("container"))
		if err == nil {
			err = processOptions(info, out)
		}
		if err != nil {
			return nil, err
		}
		path = "/" + info.Subresource + "/" + pod.Namespace + "/" + pod.Name + "/" + container
	}
	return &url.URL{Scheme: "http", Host: pod.Spec.NodeName, Path: path, RawQuery: out.Encode()}, nil
}

// processOptions copies what the query says of a process and its streams.
func processOptions(info requestInfo, out url.Values) error {
	for _, name := range []string{"stdin", "stdout", "stderr", "tty"} {
		if queryBool(info.Query, name) {
			out.Set(name, "true")
		}
	}
	if !out.Has("stdin") && !out.Has("stdout") && !out.Has("stderr") {
		return apierrors.NewBadRequest("you must specify at least 1 of stdin, stdout, stderr")
	}
	if info.Subresource != "exec" {
		return nil
	}
	if out["command"] = info.Query["command"]; len(out["command"]) == 0 || out["command"][0] == "" {
		return apierrors.NewBadRequest("you must specify a command for the container")
	}
	return nil
}

// upgradeHeader returns the headers by which a client negotiates a stream protocol.
func upgradeHeader(r *http.Request) http.Header {
	header := http.Header{}
	for name, values := range r.Header {
		if name == "Connection" || name == "Upgrade" || name == "X-Stream-Protocol-Version" || strings.HasPrefix(name, "Sec-Websocket-") {
			header[name] = values
		}
	}
	return header
}

// switchProtocols tells the client what the agent has answered.
func switchProtocols(client net.Conn, header http.Header) error {
	out := bufio.NewWriter(client)
	fmt.Fprintf(out, "HTTP/1.1 %d %s\r\n", http.StatusSwitchingProtocols, http.StatusText(http.StatusSwitchingProtocols))
	if err := header.Write(out); err != nil {
		return err
	}
	_, _ = out.WriteString("\r\n") // Flush has its error
	return out.Flush()
}

// join passes bytes on until one side has ended. read is what of the client was read
// already, and then the client. A side that does not read holds up the other one
// alone.
func join(client net.Conn, read io.Reader, agent io.ReadWriteCloser) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		_, _ = io.Copy(struct{ io.Writer }{agent}, read) // why it ended does not matter
		agent.Close()
	}()
	_, _ = io.Copy(struct{ io.Writer }{client}, agent)
	client.Close()
	<-done
}
