package port

import (
	"errors"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"golang.org/x/net/http2"

	"github.com/shepherd-project/shepherd/cluster/pki"
)

// A handler can pause its HTTP/2 connection once. It still responds, and the connection works again afterwards.
func TestPauseReads(t *testing.T) {
	t.Parallel()
	creds := newCredentials(t)
	port := creds.port(nil)
	resumes := make(chan func(), 2)
	srv := &http.Server{Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		resumes <- PauseReads(r)
		resumes <- PauseReads(r)
	})}
	if err := ServeHTTP2(srv, &http2.Server{}); err != nil {
		t.Fatal(err)
	}
	go srv.Serve(port.API()) // ends with the port
	defer srv.Close()
	for _, h2 := range []bool{true, false} {
		cfg := creds.Verifier().ClientConfig(creds.Source(pki.RoleAdmin, pki.AdminUser, 0, creds.Now()))
		if !h2 {
			cfg.NextProtos = []string{"http/1.1"}
		}
		transport := &http.Transport{TLSClientConfig: cfg, ForceAttemptHTTP2: h2}
		defer transport.CloseIdleConnections()
		for range 3 {
			resp, err := (&http.Client{Transport: transport}).Get("https://" + port.Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			resp.Body.Close()
			first, second := <-resumes, <-resumes
			if (first != nil) != h2 || second != nil {
				t.Fatalf("%s: the first call paused: %v, the second: %v", resp.Proto, first != nil, second != nil)
			}
			if h2 {
				first()
			}
		}
	}
}

// endlessConn always has data, until it is closed.
type endlessConn struct {
	secureConn
	closed atomic.Bool
}

func (c *endlessConn) Read(p []byte) (int, error) {
	if c.closed.Load() {
		return 0, net.ErrClosed
	}
	return len(p), nil
}

func (c *endlessConn) Close() error {
	c.closed.Store(true)
	return nil
}

func TestPausedReadEndsWithResumeOrClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &pausableConn{secureConn: &endlessConn{}}
		for _, step := range []struct {
			end  func() error
			want error
		}{{func() error { c.resume(); return nil }, nil}, {c.Close, net.ErrClosed}} {
			c.resumed = make(chan struct{})
			read := make(chan error, 1)
			go func() {
				_, err := c.Read(make([]byte, 1))
				read <- err
			}()
			if synctest.Wait(); len(read) > 0 {
				t.Fatal("a paused connection was read")
			}
			if err := errors.Join(step.end(), <-read); !errors.Is(err, step.want) {
				t.Errorf("got %v, want %v", err, step.want)
			}
		}
	})
}
