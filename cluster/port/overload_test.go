package port

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/pki"
)

// A handshake that has begun is finished before others begin, but not if it keeps asking for slots.
func TestBegunHandshakesGoFirst(t *testing.T) {
	for turns, first := range map[int]string{1: "begun", maxAcquisitions: "new"} {
		synctest.Test(t, func(t *testing.T) {
			l, served := newHandshakeQueue(1), make(chan string, 2)
			if err := l.acquire(&trackedConn{}, false); err != nil {
				t.Fatal(err)
			}
			for name, turns := range map[string]int{"begun": turns, "new": 0} {
				go func() {
					c := &handshakeConn{trackedConn: &trackedConn{source: name, knownSource: turns == 0}, queue: l, acquisitions: turns}
					if err := c.acquire(); err != nil {
						t.Error(err)
					}
					served <- name
					c.release()
				}()
			}
			synctest.Wait()
			l.release()
			if got := <-served; got != first {
				t.Errorf("after %d turns: %s went first", turns, got)
			}
			<-served
		})
	}
}

func TestNoHandshakeForAClientThatHasLeft(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	client, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	conn, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	begin := func() error {
		return (&handshakeConn{trackedConn: &trackedConn{Conn: conn}, queue: newHandshakeQueue(1)}).acquire()
	}
	if err := begin(); err != nil {
		t.Errorf("a client that waits: %v", err)
	}
	client.Close()
	if _, err := io.ReadAll(conn); err != nil { // until its FIN has arrived
		t.Fatal(err)
	}
	if err := begin(); !errors.Is(err, errHungUp) {
		t.Errorf("a client that has left: %v", err)
	}
}

// A session that was good is worth no more than its certificate is now.
func TestResumedSessionsAreChecked(t *testing.T) {
	c := newCredentials(t)
	var expired, revoked atomic.Bool
	start := func(c *credentials) *Port {
		p := c.port(func(cfg *Config) {
			cfg.HandshakeTimeout = time.Minute
			cfg.Verifier = pki.NewVerifier(c.CA, func() time.Time {
				if expired.Load() {
					return time.Now().Add(48 * time.Hour)
				}
				return time.Now()
			})
		})
		p.SetRevoked(func(string, *x509.Certificate) bool { return revoked.Load() })
		go echo(p.Agents())
		return p
	}
	source := c.Source(pki.RoleAgent, "w1", 24*time.Hour, c.Now())
	config := &tls.Config{
		InsecureSkipVerify: true, ServerName: "any", NextProtos: []string{wire.ProtoAgent},
		GetClientCertificate: source.GetClientCertificate, ClientSessionCache: tls.NewLRUClientSessionCache(1),
	}
	want := func(when string, p *Port, resumed, served bool) {
		t.Helper()
		conn, err := tls.Dial("tcp", p.Addr().String(), config)
		if err != nil {
			t.Fatalf("%s: %v", when, err)
		}
		defer conn.Close()
		greeting, err := io.ReadAll(conn)
		if got := conn.ConnectionState().DidResume; got != resumed || served != (string(greeting) == "hello w1") {
			t.Errorf("%s: resumed %v, got %q, %v", when, got, greeting, err)
		}
	}
	p := start(c)
	want("at first", p, false, true)
	want("again", p, true, true)
	expired.Store(true)
	want("expired", p, true, false)
	expired.Store(false)
	revoked.Store(true)
	want("revoked", p, true, false)
	revoked.Store(false)
	want("with another CA", start(newCredentials(t)), false, false)
}
