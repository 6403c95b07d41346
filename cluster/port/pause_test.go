package port

import (
	"context"
	"errors"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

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
		for i := 0; i < 2 && r.URL.Path == "/pause"; i++ {
			resume, _ := PauseReads(r)
			resumes <- resume
		}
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
		get := func(path string) {
			resp, err := (&http.Client{Transport: transport}).Get("https://" + port.Addr().String() + path)
			if err != nil {
				t.Fatal(err)
			}
			resp.Body.Close()
		}
		get("/pause")
		first, second := <-resumes, <-resumes
		if (first != nil) != h2 || second != nil {
			t.Fatalf("with HTTP/2 %v, the first call paused: %v, the second: %v", h2, first != nil, second != nil)
		}
		if h2 {
			first()
		}
		get("/")
		get("/")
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

func TestPausedReadEndsWithResumeOrDrop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &pausableConn{secureConn: &endlessConn{}}
		r := new(http.Request).WithContext(context.WithValue(t.Context(), pausableKey{}, c))
		for _, want := range []error{nil, net.ErrClosed} {
			time.Sleep(catchUpTime)
			end, drop := PauseReads(r)
			if want != nil {
				end = drop
			}
			read := make(chan error, 1)
			go func() {
				_, err := c.Read(make([]byte, 1))
				read <- err
			}()
			synctest.Wait()
			if len(read) > 0 {
				t.Fatal("a paused connection was read")
			}
			end()
			if err := <-read; !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
			if again, _ := PauseReads(r); again != nil {
				t.Error("it was paused again at once")
			}
		}
	})
}
