package port

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cluster/pki/pkitest"
)

// credentials are what a CA issues, and ports that show it.
type credentials struct{ *pkitest.Authority }

func newCredentials(t testing.TB) *credentials {
	t.Helper()
	return &credentials{pkitest.New(t)}
}

func (c *credentials) port(change func(*Config)) *Port {
	c.T.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		c.T.Fatal(err)
	}
	cfg := DefaultConfig()
	cfg.Listener, cfg.Source, cfg.Verifier = l, c.Server("a-00000001"), c.Verifier()
	if change != nil {
		change(&cfg)
	}
	p, err := New(cfg)
	if err != nil {
		c.T.Fatal(err)
	}
	c.T.Cleanup(func() {
		if err := p.Close(); err != nil {
			c.T.Errorf("close the port: %v", err)
		}
	})
	return p
}

// echo serves one greeting, naming the peer, to each connection of l.
func echo(l net.Listener) {
	for {
		c, err := l.Accept()
		if err != nil {
			return
		}
		go func() {
			fmt.Fprintf(c, "hello %s", c.(*Conn).Peer.Name)
			c.Close()
		}()
	}
}

// dialer is of a server, or of a client that does not hold the CA's key.
func (c *credentials) dialer(source *pki.Source) *Dialer {
	c.T.Helper()
	verifier := c.Verifier()
	if id, err := pki.FromCertificate(source.Leaf()); err != nil || id.Role != pki.RoleServer {
		verifier = c.ClientVerifier()
	}
	return &Dialer{Source: source, Verifier: verifier}
}

// talk dials and reads the greeting. The certificate's refusal shows at the
// first read.
func (c *credentials) talk(source *pki.Source, address, protocol string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	conn, err := c.dialer(source).Dial(ctx, address, protocol)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	out, err := io.ReadAll(conn)
	return string(out), err
}

//gate:proves no-false-leader
func TestPortChecksRoles(t *testing.T) {
	c := newCredentials(t)
	foreign := newCredentials(t)
	port := c.port(func(cfg *Config) { cfg.Approved = func(id string) bool { return id != "removed-01" } })
	for _, l := range []net.Listener{port.Raft(), port.Link(), port.Agents()} {
		go echo(l)
	}
	address := port.Addr().String()
	server, agent := c.Server("b-00000002"), c.Source(pki.RoleAgent, "w1", 0, c.Now())
	admin := c.Source(pki.RoleAdmin, pki.AdminUser, 0, c.Now())
	expired := c.Source(pki.RoleServer, "b-00000002", time.Hour, c.Now().Add(-2*time.Hour))
	const bad = "bad certificate"
	for _, tc := range []struct {
		name     string
		source   *pki.Source
		protocol string
		want     string // greeting
		fails    string
	}{
		{"server on raft", server, wire.ProtoRaft, "hello b-00000002", ""},
		{"server on link", server, wire.ProtoLink, "hello b-00000002", ""},
		{"agent on streams", agent, wire.ProtoAgent, "hello w1", ""},
		{"agent on raft", agent, wire.ProtoRaft, "", bad},
		{"agent on link", agent, wire.ProtoLink, "", bad},
		{"admin on raft", admin, wire.ProtoRaft, "", bad},
		{"admin on link", admin, wire.ProtoLink, "", bad},
		{"admin on streams", admin, wire.ProtoAgent, "", bad},
		{"server on streams", server, wire.ProtoAgent, "", bad},
		{"removed server on raft", c.Server("removed-01"), wire.ProtoRaft, "", bad},
		{"removed server on link", c.Server("removed-01"), wire.ProtoLink, "", bad},
		{"expired on raft", expired, wire.ProtoRaft, "", bad},
		{"foreign CA on raft", foreign.Server("b-00000002"), wire.ProtoRaft, "", bad},
		{"foreign CA on streams", foreign.Source(pki.RoleAgent, "w1", 0, c.Now()), wire.ProtoAgent, "", bad},
		{"unknown protocol", server, "shepherd-raft/9", "", "no application protocol"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			got, err := c.talk(tc.source, address, tc.protocol)
			if tc.fails == "" && (err != nil || got != tc.want) {
				t.Fatalf("got %q, %v", got, err)
			}
			if tc.fails != "" && (err == nil || !strings.Contains(err.Error(), tc.fails)) {
				t.Fatalf("got %q, %v; want an error with %q", got, err, tc.fails)
			}
		})
	}
	for _, protocol := range []string{wire.ProtoRaft, wire.ProtoLink, wire.ProtoAgent} {
		cfg := &tls.Config{InsecureSkipVerify: true, NextProtos: []string{protocol}}
		if conn, err := tls.Dial("tcp", address, cfg); err == nil {
			if out, err := io.ReadAll(conn); err == nil || !strings.Contains(err.Error(), "remote error: tls: bad certificate") {
				t.Errorf("no certificate on %s: %q, %v", protocol, out, err)
			}
			conn.Close()
		}
	}
}

//gate:proves no-false-leader
func TestDialerKnowsServers(t *testing.T) {
	c, foreign := newCredentials(t), newCredentials(t)
	port := foreign.port(nil)
	if _, err := c.talk(c.Server("b-00000002"), port.Addr().String(), wire.ProtoRaft); !errors.Is(err, pki.ErrForeign) {
		t.Errorf("a server of another cluster: %v", err)
	}
	impostor := c.port(func(cfg *Config) { cfg.Source = c.Source(pki.RoleAgent, "w1", 0, c.Now()) })
	if _, err := c.talk(c.Server("b-00000002"), impostor.Addr().String(), wire.ProtoRaft); !errors.Is(err, pki.ErrWrongRole) {
		t.Errorf("an agent posing as a server: %v", err)
	}
	d := Dialer{Source: c.Server("b-00000002"), Verifier: c.Verifier(), Approved: func(string) bool { return false }}
	if conn, err := d.Raft(raft.ServerAddress(c.port(nil).Addr().String()), time.Second*5); !errors.Is(err, ErrNotMember) || conn != nil {
		t.Errorf("a removed server answering: %v %v", conn, err)
	}
}

func TestPortServesHTTP2AndAnyClient(t *testing.T) {
	c, foreign := newCredentials(t), newCredentials(t)
	port := c.port(nil)
	verifier := c.Verifier()
	srv := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		id, err := verifier.Verify(r.TLS.PeerCertificates)
		if err != nil {
			http.Error(w, err.Error(), http.StatusUnauthorized)
			return
		}
		fmt.Fprintf(w, "%s %s", r.Proto, id.User())
	})}
	served := make(chan error, 1)
	go func() { served <- srv.Serve(port.API()) }()
	roots := verifier.Pool()
	get := func(source *pki.Source, http2 bool) (int, string) {
		t.Helper()
		cfg := &tls.Config{RootCAs: roots}
		if source != nil {
			cfg.GetClientCertificate = source.GetClientCertificate
		}
		tr := &http.Transport{TLSClientConfig: cfg, ForceAttemptHTTP2: http2}
		defer tr.CloseIdleConnections()
		res, err := (&http.Client{Transport: tr}).Get("https://" + port.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer res.Body.Close()
		body, err := io.ReadAll(res.Body)
		if err != nil {
			t.Fatal(err)
		}
		return res.StatusCode, string(body)
	}
	admin := c.Source(pki.RoleAdmin, pki.AdminUser, 0, c.Now())
	if code, body := get(admin, true); code != 200 || body != "HTTP/2.0 shepherd-admin" {
		t.Errorf("h2: %d %q", code, body)
	}
	if code, body := get(admin, false); code != 200 || body != "HTTP/1.1 shepherd-admin" {
		t.Errorf("http/1.1: %d %q", code, body)
	}
	if code, body := get(nil, true); code != 401 || !strings.Contains(body, "no certificate") {
		t.Errorf("no certificate: %d %q", code, body)
	}
	if code, body := get(foreign.Source(pki.RoleAdmin, pki.AdminUser, 0, c.Now()), true); code != 401 || !strings.Contains(body, "another cluster") {
		t.Errorf("foreign certificate: %d %q", code, body)
	}
	if code, body := get(c.Source(pki.RoleAdmin, pki.AdminUser, time.Hour, c.Now().Add(-2*time.Hour)), true); code != 401 || !strings.Contains(body, "expired") {
		t.Errorf("expired certificate: %d %q", code, body)
	}
	if err := srv.Close(); err != nil {
		t.Error(err)
	}
	if err := <-served; !errors.Is(err, http.ErrServerClosed) {
		t.Errorf("serve ended with %v", err)
	}
}

func TestPortCloseEndsAccepts(t *testing.T) {
	c := newCredentials(t)
	port := c.port(nil)
	half, err := net.Dial("tcp", port.Addr().String()) // a handshake that runs
	if err != nil {
		t.Fatal(err)
	}
	defer half.Close()
	ended := make(chan error, 4)
	for _, l := range []net.Listener{port.API(), port.Raft(), port.Link(), port.Agents()} {
		go func() {
			_, err := l.Accept()
			ended <- err
		}()
	}
	if err := port.Close(); err != nil {
		t.Fatal(err)
	}
	for range 4 {
		if err := <-ended; !errors.Is(err, net.ErrClosed) {
			t.Errorf("accept ended with %v", err)
		}
	}
}
