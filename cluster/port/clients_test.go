package port

import (
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cluster/simnet"
	"golang.org/x/net/http2"
)

// An agent at its limit of requests in flight gets 429. Another agent does not.
func TestAgentRequestLimit(t *testing.T) {
	c := newCredentials(t)
	port := c.port(nil)
	srv := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) })}
	TendClients(srv, time.Now, func(*http.Request) (string, bool) { return "", false })
	if err := ServeHTTP2(srv, &http2.Server{}); err != nil {
		t.Fatal(err)
	}
	go srv.Serve(port.API()) // ends with the port
	defer srv.Close()
	ask := func(node string) (status int, retry string) {
		t.Helper()
		transport := &http.Transport{TLSClientConfig: c.ClientVerifier().ClientConfig(c.Source(pki.RoleAgent, node, 0, c.Now())), ForceAttemptHTTP2: true}
		t.Cleanup(transport.CloseIdleConnections) // an agent without a connection is forgotten
		res, err := (&http.Client{Transport: transport, Timeout: 20 * time.Second}).Get("https://" + port.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		res.Body.Close()
		return res.StatusCode, res.Header.Get("Retry-After")
	}
	if status, _ := ask("w1"); status != http.StatusNoContent {
		t.Errorf("an agent that asks: %d", status)
	}
	port.limiter.mu.Lock()
	port.limiter.clients.groups[`agent "w1"`].requests.Store(maxNodeRequests)
	port.limiter.mu.Unlock()
	if status, retry := ask("w1"); status != http.StatusTooManyRequests || retry == "" {
		t.Errorf("an agent that asks too much: %d, Retry-After %q", status, retry)
	}
	if status, _ := ask("w2"); status != http.StatusNoContent {
		t.Errorf("another agent meanwhile: %d", status)
	}
}

// A client without a certificate gets one response per connection, unless it has a valid token.
func TestTokenKeepsTheConnection(t *testing.T) {
	port := newCredentials(t).port(nil)
	srv := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) })}
	TendClients(srv, time.Now, func(r *http.Request) (string, bool) { return "robot", r.Header.Get("Authorization") == "good" })
	go srv.Serve(port.API()) // ends with the port
	defer srv.Close()
	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	defer transport.CloseIdleConnections()
	for _, ask := range []struct {
		token string
		ends  bool
	}{{"", true}, {"bad", true}, {"good", false}, {"good", false}, {"bad", false}} {
		req, err := http.NewRequest(http.MethodGet, "https://"+port.Addr().String(), nil)
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("Authorization", ask.token)
		res, err := (&http.Client{Transport: transport, Timeout: 20 * time.Second}).Do(req)
		if err != nil {
			t.Fatal(err)
		}
		res.Body.Close()
		if res.Close != ask.ends {
			t.Errorf("token %q: the connection ends: %v", ask.token, res.Close)
		}
	}
}

// An unauthenticated client cannot fill the memory with a large handshake.
func TestHandshakeSizeLimit(t *testing.T) {
	c := newCredentials(t)
	port := c.port(func(cfg *Config) { cfg.HandshakeTimeout = time.Hour })
	conn, err := net.Dial("tcp", port.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(20 * time.Second)); err != nil {
		t.Fatal(err)
	}
	// A ClientHello of 60,000 bytes, in records of 16,000.
	record := append([]byte{22, 3, 1, 16000 >> 8, 16000 & 0xff, 1, 0, 60000 >> 8, 60000 & 0xff}, make([]byte, 16000-4)...)
	for i := range 3 {
		if _, err := conn.Write(record); err != nil {
			if i < 2 {
				t.Errorf("it ended after %d records: %v", i, err)
			}
			return
		}
		record = append([]byte{22, 3, 1, 16000 >> 8, 16000 & 0xff}, make([]byte, 16000)...)
	}
	if _, err := io.Copy(io.Discard, conn); err != nil && !strings.Contains(err.Error(), "reset") {
		t.Errorf("it goes on: %v", err)
	}
}

// TestAnonymousConnectionExpires: a connection whose owner has shown no certificate ends by itself,
// whatever it is used for; an agent's stays.
func TestAnonymousConnectionExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, network := newCredentials(t), simnet.New(1)
		port := c.port(func(cfg *Config) {
			if err := cfg.Listener.Close(); err != nil {
				t.Fatal(err)
			}
			cfg.Listener = network.Listen("tls", "a:9876")
		})
		open := func(from string, cfg *tls.Config) (server net.Conn, ended <-chan time.Time) {
			raw, err := network.Dial(t.Context(), "tls", from, "a:9876")
			if err != nil {
				t.Fatal(err)
			}
			conn := tls.Client(raw, cfg)
			end := make(chan time.Time, 1)
			go func() {
				_, _ = io.ReadAll(conn) // the time counts, not the reason
				end <- time.Now()
			}()
			if server, err = port.API().Accept(); err != nil {
				t.Fatal(err)
			}
			return server, end
		}
		begun := time.Now()
		_, left := open("x:1", &tls.Config{InsecureSkipVerify: true})
		agent := c.Source(pki.RoleAgent, "w1", 0, c.Now())
		server, ended := open("y:1", c.dialer(agent).Verifier.ClientConfig(agent))
		if life := (<-left).Sub(begun); life < anonymousLifetime || life > anonymousLifetime+time.Second {
			t.Errorf("the stranger left after %v", life)
		}
		select {
		case <-ended:
			t.Error("the agent's connection ended, too")
		case <-time.After(time.Hour):
		}
		server.Close()
		<-ended
	})
}
