package apiserver

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/gorilla/websocket"
	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/yamux"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// readyNode is one whose agent is waited for.
func readyNode(name string, labels map[string]string) *corev1.Node {
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: labels}}
	node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
	return node
}

// startAgent makes a node with an agent, which requests find however busy the machine is.
func (f *fixture) startAgent(node string, handler http.Handler) {
	f.t.Helper()
	f.put(readyNode(node, nil))
	startAgent(f.t, f.server.Streams(), node, handler)
}

// startAgent connects an agent of the node that serves handler on its session.
func startAgent(t testing.TB, streams *Streams, node string, handler http.Handler) *yamux.Session {
	t.Helper()
	return startAgentAt(t, streams, node, "127.0.0.1", handler)
}

// connFrom is a connection that comes from an address.
type connFrom struct {
	net.Conn
	ip string
}

func (c connFrom) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.ParseIP(c.ip), Port: 1} }

func startAgentAt(t testing.TB, streams *Streams, node, ip string, handler http.Handler) *yamux.Session {
	t.Helper()
	near, far := net.Pipe()
	config := yamux.DefaultConfig()
	config.LogOutput = io.Discard
	session, err := yamux.Server(far, config)
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: handler}
	served, held := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(served)
		if err := server.Serve(session); err != nil && !errors.Is(err, http.ErrServerClosed) && !session.IsClosed() {
			t.Error(err)
		}
	}()
	go func() {
		defer close(held)
		if err := streams.Serve(connFrom{near, ip}, node); err != nil && !errors.Is(err, net.ErrClosed) {
			t.Log(err)
		}
	}()
	t.Cleanup(func() {
		session.Close()
		server.Close()
		<-served
		<-held
	})
	// A request for usage does not wait for an agent.
	testenv.Until(t, "the agent has a session", func() bool { return slices.Contains(streams.Nodes(), node) })
	return session
}

func TestLogs(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	pod := testPod("default", "web", "n1")
	f.put(pod)
	two := testPod("default", "two", "n1")
	two.Spec.Containers = append(two.Spec.Containers, corev1.Container{Name: "side", Image: "x"})
	two.Spec.InitContainers = []corev1.Container{{Name: "init", Image: "x"}}
	f.put(two)
	f.put(testPod("default", "unbound", ""))
	f.put(testPod("default", "lost", "n9"))
	f.startAgent("n1", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.URL.Path, "/side") {
			http.Error(w, `container "side" in pod "two" is waiting to start`, http.StatusBadRequest)
			return
		}
		fmt.Fprintf(w, "%s %s\n", r.URL.Path, r.URL.RawQuery)
	}))

	tests := []struct {
		pod, query string
		code       int
		want       string
	}{
		{"web", "", 200, "/containerLogs/default/web/main podUID=" + string(pod.UID) + "\n"},
		{"web", "?container=main&tailLines=5&timestamps=true&previous=false&sinceSeconds=9&limitBytes=100", 200,
			"/containerLogs/default/web/main limitBytes=100&podUID=" + string(pod.UID) + "&sinceSeconds=9&tailLines=5&timestamps=true\n"},
		{"web", "?container=nope", 400, "container nope is not valid for pod web"},
		{"two", "", 400, "a container name must be specified for pod two, choose one of: [main side] or one of the init containers: [init]"},
		{"two", "?container=init", 200, "/containerLogs/default/two/init"},
		{"two", "?container=side", 400, `is waiting to start`},
		{"web", "?tailLines=-1", 422, "must be greater than or equal to 0"},
		{"web", "?tailLines=x", 400, "is not a number"},
		{"web", "?sinceTime=yesterday", 400, "RFC 3339"},
		{"web", "?sinceTime=2026-01-01T00:00:00Z&sinceSeconds=5", 422, "at most one of"},
		{"unbound", "", 400, "does not have a host assigned"},
		{"none", "", 404, "not found"},
		{"lost", "", 503, "node n9 cannot be reached"},
	}
	for _, tt := range tests {
		resp, body := f.get("admin", "/api/v1/namespaces/default/pods/"+tt.pod+"/log"+tt.query, "")
		text := strings.ReplaceAll(string(body), `\"`, `"`)
		if resp.StatusCode != tt.code || !strings.Contains(text, tt.want) {
			t.Errorf("%s%s: %d %s", tt.pod, tt.query, resp.StatusCode, body)
		}
	}
	_, err := f.typed().CoreV1().Pods("default").GetLogs("lost", &corev1.PodLogOptions{}).DoRaw(testContext(t))
	if !apierrors.IsServiceUnavailable(err) {
		t.Errorf("got %v", err)
	}
}

// An agent whose packets no longer arrive has a session here still: a request
// waits for the one that takes its place, and is not lost on the dead one.
func TestLogsAfterAPartition(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.put(readyNode("n1", nil))
	f.put(testPod("default", "web", "n1"))
	near, far := net.Pipe()
	asked := make(chan struct{})
	go func() {
		if _, err := far.Read(make([]byte, 1)); err == nil {
			close(asked)
		}
		_, _ = io.Copy(io.Discard, far) // until the server gives it up
	}()
	held := make(chan struct{})
	go func() { defer close(held); _ = f.server.Streams().Serve(near, "n1") }()
	defer func() { far.Close(); <-held }()

	type result struct {
		code int
		body string
	}
	results := make(chan result, 1)
	go func() {
		resp, body := f.get("admin", "/api/v1/namespaces/default/pods/web/log", "")
		results <- result{resp.StatusCode, string(body)}
	}()
	<-asked
	startAgent(t, f.server.Streams(), "n1", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, "alive") }))
	if got := <-results; got != (result{200, "alive"}) {
		t.Errorf("got %+v", got)
	}
}

func TestLogsFollow(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.put(testPod("default", "web", "n1"))
	lines, gone := make(chan string), make(chan struct{})
	f.startAgent("n1", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer close(gone)
		w.(http.Flusher).Flush() // as the agent does: the header says that the log exists
		for {
			select {
			case line := <-lines:
				fmt.Fprintln(w, line)
				w.(http.Flusher).Flush()
			case <-r.Context().Done():
				return
			}
		}
	}))
	ctx, cancel := context.WithCancel(testContext(t))
	defer cancel()
	stream, err := f.typed().CoreV1().Pods("default").GetLogs("web", &corev1.PodLogOptions{Follow: true}).Stream(ctx)
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close()
	reader := bufio.NewReader(stream)
	for i := range 3 {
		want := fmt.Sprintf("line %d", i)
		lines <- want // each must arrive before the next is written
		if got, err := reader.ReadString('\n'); err != nil || got != want+"\n" {
			t.Fatalf("got %q, %v", got, err)
		}
	}
	cancel()
	select {
	case <-gone:
	case <-testContext(t).Done():
		t.Fatal("the agent was not told that the client has gone")
	}
}

func TestLogsOverWebSocket(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.put(testPod("default", "web", "n1"))
	f.startAgent("n1", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		io.WriteString(w, strings.Repeat("a line\n", 10_000))
	}))
	dialer := websocket.Dialer{TLSClientConfig: f.http.Client().Transport.(*http.Transport).TLSClientConfig.Clone()}
	dialer.TLSClientConfig.NextProtos = nil
	target := strings.Replace(f.http.URL, "https", "wss", 1) + "/api/v1/namespaces/default/pods/web/log"
	from := func(page string) http.Header { return http.Header{"Authorization": {"Bearer admin"}, "Origin": {page}} }
	for _, protocols := range [][]string{nil, {"binary.k8s.io"}} {
		dialer.Subprotocols = protocols
		ws, _, err := dialer.DialContext(testContext(t), target, from("http://localhost"))
		if err != nil {
			t.Fatal(err)
		}
		defer ws.Close()
		size := 0
		for {
			_, message, err := ws.ReadMessage()
			if websocket.IsCloseError(err, websocket.CloseNormalClosure) {
				break
			}
			if err != nil {
				t.Fatal(err)
			}
			size += len(message)
		}
		if size != 70_000 || len(protocols) > 0 && ws.Subprotocol() != protocols[0] {
			t.Errorf("%d bytes in protocol %q", size, ws.Subprotocol())
		}
	}
	for _, page := range []string{"https://elsewhere.example", "http://localhost.example"} {
		if _, resp, err := dialer.DialContext(testContext(t), target, from(page)); err == nil || resp.StatusCode != http.StatusForbidden {
			t.Errorf("%s, a page of another server: %v", page, err)
		}
	}
}

// TestAgentOpensNoStreams: the server would keep what is sent on them, and nobody
// reads it.
func TestAgentOpensNoStreams(t *testing.T) {
	t.Parallel()
	session := startAgent(t, NewStreams(nil), "n1", http.NotFoundHandler())
	if _, err := session.Open(); err != nil {
		t.Fatal(err)
	}
	select {
	case <-session.CloseChan():
	case <-testContext(t).Done():
		t.Fatal("the session goes on")
	}
}

// TestCopiedMachineIsNoticed: two machines with one data directory are one node, and
// both run its pods. Whoever made the copy finds it in the log.
func TestCopiedMachineIsNoticed(t *testing.T) {
	t.Parallel()
	var log strings.Builder // written before the old session ends
	streams := NewStreams(hclog.New(&hclog.LoggerOptions{Output: &log}))
	first := startAgentAt(t, streams, "n1", "10.0.0.1", http.NotFoundHandler())
	conn, err := streams.Dial(testContext(t), "n1")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	startAgentAt(t, streams, "n1", "10.0.0.2", http.NotFoundHandler())
	select {
	case <-first.CloseChan():
	case <-testContext(t).Done():
		t.Fatal("the old session was not closed")
	}
	for _, want := range []string{"node=n1", "before=10.0.0.1", "now=10.0.0.2"} {
		if !strings.Contains(log.String(), want) {
			t.Errorf("the log does not say %s: %s", want, log.String())
		}
	}
}

func TestStreamsReplaceAndClose(t *testing.T) {
	t.Parallel()
	streams := NewStreams(nil)
	value := func(text string) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, text) })
	}
	client := &http.Client{Timeout: testTimeout, Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(ctx context.Context, _, _ string) (net.Conn, error) { return streams.Dial(ctx, "n1") },
	}}
	ask := func() (string, error) {
		resp, err := client.Get("http://n1/")
		if err != nil {
			return "", err
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		return string(body), err
	}
	first := startAgent(t, streams, "n1", value("first"))
	if got, err := ask(); err != nil || got != "first" {
		t.Fatalf("got %q, %v", got, err)
	}
	startAgent(t, streams, "n1", value("second"))
	select {
	case <-first.CloseChan():
	case <-testContext(t).Done():
		t.Fatal("the old session was not closed")
	}
	if got, err := ask(); err != nil || got != "second" {
		t.Fatalf("got %q, %v", got, err)
	}
	if nodes := streams.Nodes(); len(nodes) != 1 || nodes[0] != "n1" {
		t.Fatalf("nodes %v", nodes)
	}
	// A dial waits for an agent that comes late.
	late := make(chan error, 1)
	ctx := testContext(t)
	go func() {
		conn, err := streams.Dial(ctx, "n2")
		if err == nil {
			err = conn.Close()
		}
		late <- err
	}()
	startAgent(t, streams, "n2", value("late"))
	if err := <-late; err != nil {
		t.Fatal(err)
	}
	expired, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := streams.Dial(expired, "n3"); !errors.Is(err, ErrNoStream) {
		t.Fatalf("got %v", err)
	}
	if err := streams.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := streams.Dial(ctx, "n1"); !errors.Is(err, net.ErrClosed) {
		t.Fatalf("got %v", err)
	}
}
