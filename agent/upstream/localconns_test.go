package upstream

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// localClient returns a function that makes a request on one connection through the pool's local API proxy.
func localClient(t *testing.T, p *Pool, s *server) (request func() error) {
	t.Helper()
	proxy, err := p.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		if err := proxy.Run(t.Context()); err != nil {
			t.Error(err)
		}
	})
	roots := x509.NewCertPool()
	roots.AddCert(s.Certificate())
	conn, err := tls.Dial("tcp", proxy.Addr().String(), &tls.Config{RootCAs: roots})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	in := bufio.NewReader(conn)
	return func() error {
		if _, err := io.WriteString(conn, "GET / HTTP/1.1\r\nHost: any\r\n\r\n"); err != nil {
			return err
		}
		resp, err := http.ReadResponse(in, nil)
		if err == nil {
			drain(resp)
		}
		return err
	}
}

// A request on a connection that stays open would wait until the test's timeout.
func TestLocalConnectionEndsWithAnUnansweredPing(t *testing.T) {
	a, b := newServer(t, named("a")), newServer(t, named("b"))
	cfg := patient()
	cfg.PingInterval, cfg.PingTimeout = 100*time.Millisecond, time.Second
	p := newPool(t, cfg, a, b)
	request := localClient(t, p, a)
	transport := p.NewTransport()
	defer transport.CloseIdleConnections()
	testenv.Eventually(t, "the agent's own connection", func() error {
		if transport.hangs(t.Context(), a.addr) {
			return errors.New("no response")
		}
		return nil
	})
	a.silent.Store(true)
	if err := request(); err == nil {
		t.Error("a silent server has responded")
	}
}

func TestLocalConnectionOutlastsARefusalButNoHang(t *testing.T) {
	a, b := newServer(t, named("a")), newServer(t, named("b"))
	cfg := patient()
	cfg.PingInterval, cfg.PingTimeout = 50*time.Millisecond, 3*time.Second
	p := newPool(t, cfg, a, b)
	request := localClient(t, p, a)
	testenv.Eventually(t, "the client's connection", func() error {
		if len(p.local.byServer()[a.addr]) == 0 {
			return errors.New("it is not at the first server")
		}
		return nil
	})
	p.fail(a.addr, errors.New("status 503"))
	testenv.Eventually(t, "probes of the server that the agent has left", func() error {
		if a.hits.Load() < 2 {
			return errors.New("too few")
		}
		return nil
	})
	if err := request(); err != nil {
		t.Fatalf("the connection to a server that works has ended: %v", err)
	}
	a.silent.Store(true)
	if err := request(); err == nil {
		t.Error("a silent server has responded")
	}
}
