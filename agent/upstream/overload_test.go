package upstream

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestTimeoutsWidenOnlyWhileMostServersAreSlow(t *testing.T) {
	var s slowness
	now := time.Now()
	miss := func(addr string) {
		began := now
		now = now.Add(time.Second)
		s.miss(addr, 3, began, now)
	}
	want := func(when string, d time.Duration) {
		t.Helper()
		if got := s.widen(time.Second, now); got != d {
			t.Errorf("%s: the timeout is %v, want %v", when, got, d)
		}
	}
	for range 5 {
		miss("a")
	}
	want("one hung server", time.Second)
	now = now.Add(slowMemory)
	miss("b")
	want("another, much later", time.Second)
	miss("c")
	want("two slow servers", 2*time.Second)
	s.miss("c", 3, now.Add(-time.Second), now)
	want("a timeout from before the doubling", 2*time.Second)
	for range 5 {
		miss("a")
	}
	want("the limit", 4*time.Second)
	now = now.Add(slowMemory)
	want("recovering", 2*time.Second)
	now = now.Add(slowMemory)
	want("recovered", time.Second)
}

// A ping that takes twice its timeout costs the first connection, but not those after the widening.
func TestPingTimeoutWidens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := DefaultConfig()
		cfg.Seeds, cfg.TLS = []string{"a:1"}, func() (*tls.Config, error) { return nil, nil }
		p, err := New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		for _, want := range []error{errNoPong, nil} {
			near, far := net.Pipe()
			conn := &pingedConn{Conn: near, pool: p, addr: "a:1"}
			conn.pinged.Store(true)
			time.AfterFunc(cfg.PingInterval+cfg.PingTimeout*3/2, func() { far.Write([]byte{1}) })
			if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
			near.Close()
		}
	})
}

// Requests that wait for a slow handshake share it, and its failure.
func TestRequestsShareAHandshake(t *testing.T) {
	const requests = 10
	for _, failure := range []error{nil, errors.New("refused")} {
		synctest.Test(t, func(t *testing.T) {
			s := httptest.NewUnstartedServer(named("a"))
			s.Listener.Close()
			l := &pipeListener{conns: make(chan net.Conn), closed: make(chan struct{})}
			s.Listener, s.EnableHTTP2 = l, true
			s.StartTLS()
			defer s.Close()
			var dials atomic.Int32
			cfg := patient()
			cfg.Dial = func(context.Context, string, string) (net.Conn, error) {
				dials.Add(1)
				time.Sleep(time.Second)
				if failure != nil {
					return nil, failure
				}
				near, far := net.Pipe()
				l.conns <- far
				return near, nil
			}
			tr := newPool(t, cfg, &server{Server: s, addr: "127.0.0.1:1"}).NewQuietTransport()
			defer tr.CloseIdleConnections()
			var all sync.WaitGroup
			for range requests {
				all.Go(func() {
					if _, err := do(t.Context(), t, tr, "GET", ""); !errors.Is(err, failure) {
						t.Errorf("got %v, want %v", err, failure)
					}
				})
			}
			all.Wait()
			time.Sleep(time.Hour)
			if dials.Load() != 1 {
				t.Errorf("%d dials for %d requests", dials.Load(), requests)
			}
		})
	}
}

type pipeListener struct {
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *pipeListener) Close() error   { l.once.Do(func() { close(l.closed) }); return nil }
func (l *pipeListener) Addr() net.Addr { return &net.TCPAddr{} }

func TestSessionsAreResumedUntilACertificateChanges(t *testing.T) {
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Connection", "close")
		fmt.Fprint(w, r.TLS.DidResume, " ", r.TLS.PeerCertificates[0].Subject.CommonName)
	}))
	s.TLS = &tls.Config{ClientAuth: tls.RequireAnyClientCert}
	s.Config.ErrorLog = log.New(io.Discard, "", 0)
	s.StartTLS()
	defer s.Close()
	var own atomic.Pointer[tls.Certificate]
	var distrust atomic.Bool
	errDistrusted := errors.New("the server's certificate is no longer trusted")
	cfg := patient()
	cfg.Seeds = []string{s.Listener.Addr().String()}
	cfg.TLS = func() (*tls.Config, error) {
		return &tls.Config{
			InsecureSkipVerify:   true,
			GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return own.Load(), nil },
			VerifyConnection: func(tls.ConnectionState) error {
				if distrust.Load() {
					return errDistrusted
				}
				return nil
			},
		}, nil
	}
	p, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	tr := p.NewTransport()
	want := func(want string, wantErr error) {
		t.Helper()
		if got, err := do(t.Context(), t, tr, "GET", ""); got != want || !errors.Is(err, wantErr) {
			t.Fatalf("got %q, %v; want %q, %v", got, err, want, wantErr)
		}
	}
	own.Store(selfSigned(t, "first"))
	want("false first", nil)
	want("true first", nil)
	own.Store(selfSigned(t, "renewed"))
	want("false renewed", nil)
	want("true renewed", nil)
	distrust.Store(true)
	want("", errDistrusted)
	distrust.Store(false)
	want("false renewed", nil)
}

func selfSigned(t *testing.T, name string) *tls.Certificate {
	public, private, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{Subject: pkix.Name{CommonName: name}, NotAfter: time.Now().Add(24 * time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	if err != nil {
		t.Fatal(err)
	}
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private}
}
