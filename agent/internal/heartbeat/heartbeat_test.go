package heartbeat

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/agent/runtime"
	"github.com/shepherd-project/shepherd/agent/upstream"
	"github.com/shepherd-project/shepherd/api/wire"
)

// ackServer is a server that acknowledges every heartbeat.
type ackServer struct{}

func (ackServer) RoundTrip(r *http.Request) (*http.Response, error) {
	var beat wire.Heartbeat
	if err := json.NewDecoder(r.Body).Decode(&beat); err != nil {
		return nil, err
	}
	response, err := json.Marshal(wire.HeartbeatAck{Sequence: beat.Sequence})
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(bytes.NewReader(response))}, err
}

// SendNow does not wait for the interval.
func TestFreshHeartbeat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := New(Config{Transport: ackServer{}, Interval: time.Hour, Logger: hclog.NewNullLogger(),
			OnAck: func(time.Duration) {}, Lease: func() time.Duration { return 0 }})
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() { defer close(done); h.Run(ctx) }()
		synctest.Wait()
		began := time.Now()
		first, err := h.SendNow(ctx)
		second, err2 := h.SendNow(ctx)
		if err != nil || err2 != nil || first >= second || time.Since(began) > time.Second {
			t.Errorf("sent at %v and %v, %v %v, after %v", first, second, err, err2, time.Since(began))
		}
		cancel()
		<-done
		if _, err := h.SendNow(ctx); err == nil {
			t.Error("nobody sends any more, and yet one was acknowledged")
		}
	})
}

// The loss of a VIP owner must be detected quickly.
func TestHoldersSpeakMoreOften(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var beats, lease atomic.Int64
		h := New(Config{Transport: ackServer{}, Interval: 10 * time.Second, Logger: hclog.NewNullLogger(),
			OnAck: func(time.Duration) { beats.Add(1) }, Lease: func() time.Duration { return time.Duration(lease.Load()) }})
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() { defer close(done); h.Run(ctx) }()
		expect := func(after time.Duration, want int64) {
			t.Helper()
			time.Sleep(after)
			synctest.Wait()
			if got := beats.Swap(0); got != want {
				t.Errorf("%d heartbeats, want %d", got, want)
			}
		}
		expect(5*time.Second, 1)
		h.SetVIPOwner(true)
		expect(0, 1) // at once: the servers count from now
		expect(5*time.Second, 5)
		h.SetVIPOwner(true)
		expect(0, 0)
		h.SetVIPOwner(false)
		expect(15*time.Second, 2)
		lease.Store(int64(20 * time.Second)) // of a pod that has come
		expect(18*time.Second, 3)
		for range 100 { // a lossy network
			h.SetProbes(func() []wire.ProbeResult { return nil })
			time.Sleep(10 * time.Millisecond)
		}
		expect(2*time.Second, reportBurst+1)
		cancel()
		<-done
	})
}

// slowServer counts each heartbeat, and responds after a delay.
type slowServer struct {
	delay    time.Duration
	err      error
	received int
}

func (s *slowServer) RoundTrip(r *http.Request) (*http.Response, error) {
	s.received++
	time.Sleep(s.delay)
	if s.err != nil {
		return nil, s.err
	}
	return ackServer{}.RoundTrip(r)
}

// The leader ends a verdict only while it hears the node without a gap of 2 s.
func TestNodeWithAVerdictKeepsItsPaceOnASlowLink(t *testing.T) {
	for _, server := range []*slowServer{{delay: 900 * time.Millisecond}, {delay: time.Second, err: context.DeadlineExceeded}} {
		synctest.Test(t, func(t *testing.T) {
			h := New(Config{Transport: server, Interval: 10 * time.Second, Logger: hclog.NewNullLogger(),
				OnAck: func(time.Duration) {}, Lease: func() time.Duration { return 0 }})
			h.SetUnreachable(true)
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			h.Run(ctx)
			if server.received < 60 || server.received > 62 {
				t.Errorf("want one heartbeat each second for a minute: %+v", server)
			}
		})
	}
}

// A heartbeat that the first server swallows is acknowledged by the second,
// and the lease runs from before it was sent.
//
//gate:proves heartbeat-failover
func TestHeartbeatFailsOver(t *testing.T) {
	var swallowed, beats atomic.Int64
	stop := make(chan struct{})
	handler := func(swallow bool) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			data, _ := io.ReadAll(r.Body)
			if swallow {
				swallowed.Add(1)
				select {
				case <-stop:
				case <-r.Context().Done():
				}
				return
			}
			beats.Add(1)
			w.Write(data) // the sequence comes back
		})
	}
	roots := x509.NewCertPool()
	var addrs []string
	for _, swallow := range []bool{true, false} {
		srv := httptest.NewUnstartedServer(handler(swallow))
		srv.EnableHTTP2 = true
		srv.StartTLS()
		defer srv.Close()
		defer srv.CloseClientConnections()
		roots.AddCert(srv.Certificate())
		addrs = append(addrs, srv.Listener.Addr().String())
	}
	defer close(stop)
	cfg := upstream.DefaultConfig()
	cfg.Seeds, cfg.HeaderTimeout = addrs, 8*time.Second // long enough for the good one on a busy machine
	cfg.DialTimeout, cfg.PingInterval = time.Minute, time.Minute
	cfg.TLS = func() (*tls.Config, error) { return &tls.Config{RootCAs: roots}, nil }
	pool, err := upstream.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	transport := pool.NewTransport()
	defer transport.CloseIdleConnections()
	acked := make(chan time.Duration, 16)
	h := New(Config{Transport: transport, Interval: time.Hour, Logger: hclog.NewNullLogger(),
		OnAck: func(sent time.Duration) { acked <- sent }, Lease: func() time.Duration { return 0 }})
	before, err := runtime.BootTime()
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() { defer close(done); h.Run(ctx) }()
	lease := <-acked
	after, err := runtime.BootTime()
	if err != nil {
		t.Fatal(err)
	}
	if lease < before || lease > after-cfg.HeaderTimeout {
		t.Errorf("the lease runs from %v, the heartbeat was first sent at %v and acknowledged at %v", lease, before, after)
	}
	cancel()
	<-done
	if swallowed.Load() != 1 || beats.Load() != 1 {
		t.Errorf("%d swallowed, %d answered", swallowed.Load(), beats.Load())
	}
}
