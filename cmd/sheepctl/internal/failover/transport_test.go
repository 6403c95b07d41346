package failover

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/remotecommand"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/simnet"
)

func hang(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }
func die(http.ResponseWriter, *http.Request)      { panic(http.ErrAbortHandler) }

func plain503(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) }

func refuse(w http.ResponseWriter, r *http.Request) {
	w.Header().Set(wire.HeaderUnavailable, "true")
	plain503(w, r)
}

// released is how older servers respond while they are cut off.
func released(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path == alivePath {
		return
	}
	select {
	case <-time.After(10 * time.Second):
		plain503(w, r)
	case <-r.Context().Done():
	}
}

func TestWhoGetsTheRequest(t *testing.T) {
	for _, tt := range []struct {
		name, request string
		fault         http.HandlerFunc // of server a
		late          bool             // it begins with the request, after the probe
		all           bool             // b has it, too
		network       func(*simnet.Net)
		got, result   string
	}{
		{name: "healthy", request: "POST /x", got: "a", result: "200"},
		{name: "dead", request: "POST /x", network: func(n *simnet.Net) { n.Crash("a:1") }, got: "b", result: "200"},
		{name: "black hole", request: "POST /x", network: func(n *simnet.Net) { n.Block("client:1", "a:1", true) }, got: "b", result: "200"},
		{name: "frozen", request: "POST /x", fault: hang, got: "b", result: "200"},
		{name: "cut off", request: "POST /x", fault: refuse, got: "b", result: "200"},
		{name: "older server cut off", request: "POST /x", fault: released, got: "b", result: "200"},
		{name: "write refused", request: "POST /x", fault: refuse, late: true, got: "ab", result: "200"},
		{name: "write gets a plain 503", request: "POST /x", fault: released, late: true, got: "a", result: "503"},
		{name: "dies with a write", request: "POST /x", fault: die, late: true, got: "a", result: "may or may not"},
		{name: "freezes with a write", request: "DELETE /x", fault: hang, late: true, got: "a", result: "deadline"},
		{name: "dies with a read", request: "GET /x", fault: die, late: true, got: "ab", result: "200"},
		{name: "freezes with a read", request: "GET /x", fault: hang, late: true, got: "ab", result: "200"},
		{name: "read gets a plain 503", request: "GET /x", fault: plain503, late: true, got: "ab", result: "200"},
		{name: "health of the server itself", request: "GET /readyz", fault: refuse, got: "a", result: "503"},
		{name: "no majority", request: "POST /x", fault: refuse, all: true, got: "a", result: "503"},
		{name: "all frozen", request: "POST /x", fault: hang, all: true, result: "no server of the cluster responds"},
		{name: "a pod's own 503", request: "POST /x", got: "a", result: "503", fault: func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/x" {
				refuse(w, r)
			}
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network := simnet.New(1)
				method, path, _ := strings.Cut(tt.request, " ")
				var mu sync.Mutex
				got := ""
				for _, name := range []string{"a", "b"} {
					server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
						mu.Lock()
						if r.URL.Path == path {
							got += name
						}
						faulty := tt.fault != nil && (name == "a" || tt.all) && (!tt.late || got != "")
						mu.Unlock()
						if body, err := io.ReadAll(r.Body); r.URL.Path == path && string(body) != "body" {
							t.Errorf("%s got %q, %v", name, body, err)
						}
						if faulty {
							tt.fault(w, r)
						}
					})}
					go server.Serve(network.Listen("tcp", name+":1"))
					defer server.Close()
				}
				if tt.network != nil {
					tt.network(network)
				}
				base := &http.Transport{DisableKeepAlives: true, DialTLSContext: func(_ context.Context, _, to string) (net.Conn, error) {
					return network.Dial(t.Context(), "tcp", "client:1", to)
				}}
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				req := httptest.NewRequestWithContext(ctx, method, "https://a:1"+path, strings.NewReader("body")) // as the proxy has it
				start, result := time.Now(), ""
				if resp, err := New(&rest.Config{Transport: base}, []string{"a:1", "b:1"}).Wrap(base).RoundTrip(req); err != nil {
					result = err.Error()
				} else {
					result = resp.Status
					resp.Body.Close()
				}
				mu.Lock()
				if took := time.Since(start); got != tt.got || !strings.Contains(result, tt.result) || tt.result == "200" && took > 4*time.Second {
					t.Errorf("sent to %q, result %q after %v; want %q, %q", got, result, took, tt.got, tt.result)
				}
				mu.Unlock()
				time.Sleep(time.Second) // connections end
			})
		})
	}
}

// A server that dies with an exec request may have started the command.
func TestExecIsNotRepeated(t *testing.T) {
	for _, protocol := range []string{"WebSocket", "SPDY"} {
		var execs [2]atomic.Int32
		var addresses []string
		for i := range execs {
			server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path == "/exec" {
					execs[i].Add(1)
				}
				if execs[i].Load() > 0 {
					die(w, r)
				}
			}))
			defer server.Close()
			addresses = append(addresses, server.Listener.Addr().String())
		}
		config := &rest.Config{TLSClientConfig: rest.TLSClientConfig{Insecure: true}}
		config.Wrap(New(config, addresses).Wrap)
		target := &url.URL{Scheme: "https", Host: addresses[0], Path: "/exec"}
		exec, err := remotecommand.NewSPDYExecutor(config, "POST", target)
		if protocol == "WebSocket" {
			exec, err = remotecommand.NewWebSocketExecutor(config, "GET", target.String())
		}
		if err != nil {
			t.Fatal(err)
		}
		err = exec.StreamWithContext(t.Context(), remotecommand.StreamOptions{Stdout: io.Discard})
		if n := execs[0].Load() + execs[1].Load(); err == nil || n != 1 {
			t.Errorf("%s: sent %d times, error %v", protocol, n, err)
		}
	}
}
