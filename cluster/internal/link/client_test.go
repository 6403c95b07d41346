package link

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
)

// pausedCaller is the context of a caller that loses the CPU just before it waits.
type pausedCaller struct {
	context.Context
	pause func()
}

func (c pausedCaller) Done() <-chan struct{} {
	c.pause()
	return c.Context.Done()
}

// While a caller waits for the CPU, its dial succeeds, the connection breaks, and another caller dials again.
func TestLateCallerGetsTheResultOfItsOwnDial(t *testing.T) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	server.Config.Protocols = new(http.Protocols)
	server.Config.Protocols.SetUnencryptedHTTP2(true)
	server.Start()
	defer server.Close()
	address := server.Listener.Addr().String()

	var dials atomic.Int32
	resume := make(chan struct{})
	client := NewClient(func(ctx context.Context, address string) (net.Conn, error) {
		if dials.Add(1) > 1 {
			select {
			case <-resume:
			case <-ctx.Done():
			}
		}
		return new(net.Dialer).DialContext(ctx, "tcp", address)
	}, time.Minute)
	defer client.Close()

	pause := sync.OnceFunc(func() {
		conn, err := client.get(t.Context(), address)
		if err != nil {
			t.Fatal(err)
		}
		if err := conn.Close(); err != nil {
			t.Fatal(err)
		}
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := client.get(ended, address); err == nil {
			t.Fatal("the closed connection was used again")
		}
	})
	if _, err := client.Post(pausedCaller{t.Context(), pause}, address, wire.LinkStatus, nil); err == nil {
		t.Error("a request on the closed connection succeeded")
	}

	close(resume)
	if _, err := client.Post(t.Context(), address, wire.LinkStatus, nil); err != nil {
		t.Errorf("the next request: %v", err)
	}
	if got := dials.Load(); got != 2 {
		t.Errorf("the callers made %d dials, want 2", got)
	}
}
