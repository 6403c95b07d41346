package e2e

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gorilla/websocket"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
)

const toolsPod = `apiVersion: v1
kind: Pod
metadata: {name: tools, labels: {app: tools}}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - {name: tools, image: ` + toolsRef + `, args: [cat], stdin: true}
  - {name: web, image: ` + webRef + `}
`

// startTools runs the pod of these tests and deletes it afterwards.
func startTools(t testing.TB, c *testCluster) *clientProgram {
	t.Helper()
	p := c.sheepctl(t)
	p.afterwards(t, "delete", "pod", "tools", "--ignore-not-found", "--timeout=300s")
	p.runTools(t)
	return p
}

func (p *clientProgram) runTools(t testing.TB) {
	t.Helper()
	if out, code := p.try(t, toolsPod, "apply", "-f", "-"); code != 0 {
		t.Fatal(out)
	}
	p.run(t, "wait", "--for=condition=Ready", "pod/tools", "--timeout=300s")
}

// TestHands uses a running pod with the clients of both ages.
func TestHands(t *testing.T) {
	c := sharedCluster(t)
	startTools(t, c)
	for name, client := range map[string]func(testing.TB) *clientProgram{"sheepctl": c.sheepctl, "kubectl": c.kubectl} {
		t.Run(name, func(t *testing.T) {
			p := client(t)
			for _, tt := range []struct {
				stdin, args, want string
				code              int
			}{
				{args: "exec tools -c tools -- /tools exit 3", want: "exit code 3", code: 3},
				{args: "exec tools -c tools -- /tools exit 0", want: "out"},
				{args: "exec -i tools -c tools -- /tools cat", stdin: strings.Repeat("0123456789abcdef", 1<<16), want: "copied 1048576"},
				{args: "exec tools -c web -- /nope", want: "/nope", code: 127},
				{args: "exec tools -c web -- /etc", want: "permission denied", code: 126},
				{args: "exec tools -c none -- /tools", want: "container none is not valid for pod tools", code: 1},
				{args: "exec none -- /tools", want: "not found", code: 1},
			} {
				if out, code := p.try(t, tt.stdin, strings.Fields(tt.args)...); code != tt.code || !strings.Contains(out, tt.want) {
					t.Errorf("%s: exit code %d, want %d with %q\n%s", tt.args, code, tt.code, tt.want, out[max(0, len(out)-500):])
				}
			}
			c.await(t, 30*time.Second, "what the pod uses", func(context.Context) error {
				out, code := p.try(t, "", "top", "pod", "tools", "--containers")
				if code != 0 || strings.Count(out, "Mi") != 2 {
					return errors.New(out) // it was not there yet when this was measured
				}
				return nil
			})
			if out := p.run(t, "top", "node"); strings.Count(out, "%") < 2*len(c.workers) {
				t.Errorf("what nodes use:\n%s", out)
			}
			forward := p.start(t, "port-forward", "pod/tools", "18080:8080")
			forward.await(t, "Forwarding from 127.0.0.1:18080")
			if body, err := c.desk.Get(t.Context(), "http://127.0.0.1:18080/"); err != nil || !strings.HasPrefix(body, "tools up") {
				t.Errorf("through the forwarded port: %q, %v", body, err)
			}
		})
	}
}

// TestManyExecs runs hundreds of commands at once.
//
//gate:ci concurrent commands in one pod failed
func TestManyExecs(t *testing.T) {
	c := sharedCluster(t)
	startTools(t, c)
	const sessions = 200
	var wg sync.WaitGroup
	all := make(chan *websocket.Conn, sessions)
	for range sessions {
		wg.Go(func() {
			ws, err := c.socket(t, "exec?container=tools&stdin=1&stdout=1&command=/tools&command=cat", "v5.channel.k8s.io")
			if err != nil {
				t.Error(err)
				return
			}
			all <- ws
		})
	}
	wg.Wait()
	close(all)
	for ws := range all { // every one answers while the others are open
		wg.Go(func() {
			defer ws.Close()
			if err := ws.WriteMessage(websocket.BinaryMessage, []byte("\x00hello")); err != nil {
				t.Error(err)
				return
			}
			if _, text, err := ws.ReadMessage(); err != nil || string(text) != "\x01hello" {
				t.Errorf("%q, %v", text, err)
			}
		})
	}
	wg.Wait()
}

// BenchmarkExec tells how long it takes until a command in a pod has said something, as the
// client sees it, with the connection that it opens for that.
func BenchmarkExec(b *testing.B) {
	c := sharedCluster(b)
	startTools(b, c)
	var took []time.Duration
	for b.Loop() {
		begun := time.Now()
		ws, err := c.socket(b, "exec?container=tools&stdout=1&command=/tools&command=exit&command=0", "v5.channel.k8s.io")
		if err != nil {
			b.Fatal(err)
		}
		if _, _, err := ws.ReadMessage(); err != nil {
			b.Fatal(err)
		}
		took = append(took, time.Since(begun))
		ws.Close()
	}
	slices.Sort(took)
	for name, at := range map[string]int{"p50-ms": 50, "p90-ms": 90} {
		b.ReportMetric(float64(took[len(took)*at/100].Microseconds())/1000, name)
	}
}

// oneHandshake keeps concurrent sessions out of the server's handshake queue, which drops whoever has waited
// for the handshake timeout. A test of many sessions would otherwise measure the machine's speed.
var oneHandshake sync.Mutex

// socket opens a WebSocket to a subresource of the pod tools.
func (c *testCluster) socket(t testing.TB, path, protocol string) (*websocket.Conn, error) {
	config, err := clientcmd.BuildConfigFromFlags("", c.kubeconfig())
	if err != nil {
		return nil, err
	}
	config.TLSClientConfig.ServerName = "localhost"
	tlsConfig, err := rest.TLSConfigFor(config)
	if err != nil {
		return nil, err
	}
	d := websocket.Dialer{Subprotocols: []string{protocol}}
	d.NetDialTLSContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		oneHandshake.Lock()
		defer oneHandshake.Unlock()
		conn, err := c.dialAny(ctx, network, address)
		if err != nil {
			return nil, err
		}
		secure := tls.Client(conn, tlsConfig)
		if err := secure.HandshakeContext(ctx); err != nil {
			return nil, errors.Join(fmt.Errorf("TLS handshake: %w", err), conn.Close())
		}
		return secure, nil
	}
	ws, resp, err := d.DialContext(t.Context(), "wss://localhost/api/v1/namespaces/default/pods/tools/"+path, nil)
	if err != nil && resp != nil {
		body, _ := io.ReadAll(resp.Body)
		err = fmt.Errorf("%w: %d %s", err, resp.StatusCode, body)
	}
	if err == nil && strings.HasPrefix(path, "exec?") {
		_, _, err = ws.ReadMessage() // the first message is empty
	}
	return ws, err
}

// read collects what comes until the server ends it.
func read(t *testing.T, ws *websocket.Conn) (messages []string) {
	t.Helper()
	defer ws.Close()
	for {
		_, message, err := ws.ReadMessage()
		if websocket.IsCloseError(err, websocket.CloseNormalClosure) {
			return messages
		}
		if err != nil {
			t.Fatal(err)
		}
		messages = append(messages, string(message))
	}
}

// TestConformanceOfPods has one test for each behaviour that the independent suite names.
func TestConformanceOfPods(t *testing.T) {
	c := sharedCluster(t)
	p := startTools(t, c)
	t.Run("pod-exec-websocket", func(t *testing.T) {
		ws, err := c.socket(t, "exec?container=tools&stdout=1&stderr=1&command=/tools&command=exit&command=0", "channel.k8s.io")
		if err != nil {
			t.Fatal(err)
		}
		if got := read(t, ws); !slices.Contains(got, "\x01out\n") || !slices.Contains(got, "\x02err\n") {
			t.Errorf("got %q", got)
		}
	})
	t.Run("pod-logs-websocket", func(t *testing.T) {
		ws, err := c.socket(t, "log?container=web", "binary.k8s.io")
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(read(t, ws), ""); !strings.Contains(got, "tools serves on :8080") {
			t.Errorf("got %q", got)
		}
	})
	t.Run("a port over a WebSocket", func(t *testing.T) {
		ws, err := c.socket(t, "portforward?ports=8080", "v4.channel.k8s.io")
		if err != nil {
			t.Fatal(err)
		}
		if err := ws.WriteMessage(websocket.BinaryMessage, []byte("\x00GET / HTTP/1.0\r\n\r\n")); err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(read(t, ws), ""); !strings.Contains(got, "tools up") {
			t.Errorf("got %q", got)
		}
	})
	ask := func(ctx context.Context, verb, path string) error {
		body, err := c.client.CoreV1().RESTClient().Verb(verb).AbsPath("/api/v1/namespaces/default/" + path).DoRaw(ctx)
		if err == nil && !strings.HasPrefix(string(body), "tools up") {
			err = fmt.Errorf("it answers %q", body)
		}
		return err
	}
	t.Run("proxy-path-all-verbs", func(t *testing.T) {
		for _, verb := range []string{"GET", "POST", "PUT", "PATCH", "DELETE"} {
			if err := ask(t.Context(), verb, "pods/tools:8080/proxy/some/path?x=y"); err != nil {
				t.Errorf("%s: %v", verb, err)
			}
		}
	})
	t.Run("proxy-pod-and-service-ports", func(t *testing.T) {
		p.run(t, "create", "service", "clusterip", "tools", "--tcp=80:8080")
		p.afterwards(t, "delete", "service", "tools")
		for _, path := range []string{"pods/http:tools:8080/proxy/", "services/tools:80/proxy/", "services/http:tools:80-8080/proxy/"} {
			c.await(t, 20*time.Second, path, func(ctx context.Context) error { return ask(ctx, "GET", path) })
		}
	})
	t.Run("ephemeral-start", func(t *testing.T) {
		out := p.run(t, "debug", "tools", "--image="+toolsRef, "--target=web", "--container=look", "--profile=general", "--", "/tools", "peer")
		c.await(t, 30*time.Second, "the debugger's end", func(ctx context.Context) error {
			pod, err := c.client.CoreV1().Pods("default").Get(ctx, "tools", metav1.GetOptions{})
			if err != nil {
				return err
			}
			if s := pod.Status.EphemeralContainerStatuses; len(s) != 1 || s[0].State.Terminated == nil || s[0].State.Terminated.ExitCode != 0 {
				return fmt.Errorf("%s: statuses %+v", out, s)
			}
			return nil
		})
		if got := p.run(t, "logs", "tools", "-c", "look"); !strings.Contains(got, "/webapp") {
			t.Errorf("it does not see the container that it looks into: %s", got)
		}
	})
}

// TestStreamSurvives: a stream needs the one server that it came through.
func TestStreamSurvives(t *testing.T) {
	c := sharedCluster(t)
	startTools(t, c)
	t.Cleanup(func() { c.restore(t) })
	ws, err := c.socket(t, "exec?container=tools&stdin=1&stdout=1&command=/tools&command=cat", "v5.channel.k8s.io") // through the first server
	if err != nil {
		t.Fatal(err)
	}
	defer ws.Close()
	say := func(text string) error {
		if err := ws.WriteMessage(websocket.BinaryMessage, []byte("\x00"+text)); err != nil {
			return err
		}
		_, got, err := ws.ReadMessage()
		if err == nil && string(got) != "\x01"+text {
			err = fmt.Errorf("got %q", got)
		}
		return err
	}
	if err := say("before"); err != nil {
		t.Fatal(err)
	}
	for _, s := range c.servers[1:] {
		if err := s.Daemon.Kill(); err != nil {
			t.Fatal(err)
		}
		if err := say("without " + s.Name); err != nil {
			t.Errorf("after the death of %s: %v", s.Name, err)
		}
	}
}

// TestHandsOnALostNode: who asks for a pod of a dead node hears so soon.
func TestHandsOnALostNode(t *testing.T) {
	c := newCluster(t, 1, quickConfig)
	c.sheepctl(t).runTools(t)
	if err := c.workers[0].Daemon.Kill(); err != nil {
		t.Fatal(err)
	}
	c.await(t, 30*time.Second, "a node that is not ready", func(ctx context.Context) error {
		node, err := c.client.CoreV1().Nodes().Get(ctx, "w1", metav1.GetOptions{})
		if err != nil {
			return err
		}
		for _, cond := range node.Status.Conditions {
			if cond.Type == corev1.NodeReady && cond.Status != corev1.ConditionTrue {
				return nil
			}
		}
		return errors.New("it is ready")
	})
	_, err := c.socket(t, "exec?container=tools&stdout=1&command=/tools", "v5.channel.k8s.io")
	if err == nil || !strings.Contains(err.Error(), fmt.Sprint(http.StatusServiceUnavailable)) || !strings.Contains(err.Error(), "node w1 cannot be reached") {
		t.Errorf("got %v", err)
	}
}
