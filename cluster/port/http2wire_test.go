package port

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cluster/simnet"
)

// limits are what a client learns about an HTTP/2 server, or causes by exceeding them.
type limits struct {
	streams, frameSize             uint32
	streamWindow, connectionWindow uint32
	idleTimeout                    time.Duration
}

var (
	anonymousLimits = limits{streams: 8, frameSize: 16 << 10, streamWindow: 64 << 10, connectionWindow: 64 << 10, idleTimeout: 10 * time.Second}
	// The API needs a connection window far above the 4 MiB that net/http documents.
	certifiedLimits = limits{streams: 40, frameSize: 32 << 10, streamWindow: 256 << 10, connectionWindow: 500 << 20, idleTimeout: 3 * time.Minute}
)

// frame is what the tests need of a received frame.
type frame struct {
	kind   http2.FrameType
	stream uint32
	code   http2.ErrCode
	ack    bool
}

// rawClient speaks HTTP/2 frame by frame, in a bubble.
type rawClient struct {
	t        *testing.T
	framer   *http2.Framer
	received chan frame
	closed   chan struct{}
	// advertised belongs to the reading goroutine, except after synctest.Wait.
	advertised limits
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// eachClient runs a test with and without a certificate. A request for /hold ends when release is closed.
func eachClient(t *testing.T, test func(t *testing.T, w *wireTest)) {
	for name, want := range map[string]limits{"anonymous": anonymousLimits, "certified": certifiedLimits} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, newWireTest(t, want)) })
		})
	}
}

type wireTest struct {
	*rawClient
	want    limits
	server  *http.Server
	release chan struct{}
	// requests has each request that has reached the handler.
	requests chan *http.Request
}

func newWireTest(t *testing.T, want limits) *wireTest {
	creds, network := newCredentials(t), simnet.New(1)
	port := creds.port(func(cfg *Config) {
		must(t, cfg.Listener.Close())
		cfg.Listener = network.Listen("tls", "a:9876")
	})
	w := &wireTest{want: want, release: make(chan struct{}), requests: make(chan *http.Request, 100)}
	w.server = &http.Server{Handler: w, IdleTimeout: certifiedLimits.idleTimeout, MaxHeaderBytes: 4 << 10}
	w.server.ErrorLog = log.New(t.Output(), "", 0)
	must(t, ServeHTTP2(w.server, &http2.Server{
		MaxConcurrentStreams:         certifiedLimits.streams,
		MaxReadFrameSize:             certifiedLimits.frameSize,
		MaxUploadBufferPerStream:     int32(certifiedLimits.streamWindow),
		MaxUploadBufferPerConnection: int32(certifiedLimits.connectionWindow),
		ReadIdleTimeout:              5 * time.Minute,
	}))
	// Hooks count even if they are set later.
	w.server.BaseContext = func(net.Listener) context.Context { return context.WithValue(t.Context(), hookKey("base"), true) }
	w.server.ConnContext = func(ctx context.Context, conn net.Conn) context.Context {
		return context.WithValue(ctx, hookKey("conn"), trackedConnOf(conn) != nil)
	}
	go w.server.Serve(port.API()) // ends with the port
	t.Cleanup(func() {
		must(t, w.server.Close())
		time.Sleep(2 * time.Second) // after a protocol error, net/http waits for a second before it ends
	})

	cfg := &tls.Config{InsecureSkipVerify: true}
	if want == certifiedLimits {
		admin := creds.Source(pki.RoleAdmin, pki.AdminUser, 0, creds.Now())
		cfg = creds.Verifier().ClientConfig(admin)
	}
	cfg.NextProtos = []string{http2.NextProtoTLS}
	raw, err := network.Dial(t.Context(), "tls", "x:1", "a:9876")
	must(t, err)
	w.rawClient = newRawClient(t, tls.Client(raw, cfg))
	go w.read()
	w.frames()
	must(t, w.framer.WriteSettingsAck())
	return w
}

type hookKey string

func (w *wireTest) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	w.requests <- r
	if r.URL.Path == "/hold" {
		select {
		case <-w.release:
		case <-r.Context().Done():
		}
	}
}

func newRawClient(t *testing.T, conn net.Conn) *rawClient {
	t.Cleanup(func() { conn.Close() })
	c := &rawClient{t: t, framer: http2.NewFramer(conn, conn), received: make(chan frame, 1000), closed: make(chan struct{})}
	c.advertised.connectionWindow = 65535 // by RFC 9113
	_, err := io.WriteString(conn, http2.ClientPreface)
	must(t, err)
	must(t, c.framer.WriteSettings())
	return c
}

func (c *rawClient) read() {
	defer close(c.closed)
	for {
		received, err := c.framer.ReadFrame()
		if err != nil {
			return
		}
		f := frame{kind: received.Header().Type, stream: received.Header().StreamID}
		switch received := received.(type) {
		case *http2.SettingsFrame:
			if !received.IsAck() {
				c.advertised.streams, _ = received.Value(http2.SettingMaxConcurrentStreams)
				c.advertised.frameSize, _ = received.Value(http2.SettingMaxFrameSize)
				c.advertised.streamWindow, _ = received.Value(http2.SettingInitialWindowSize)
			}
		case *http2.WindowUpdateFrame:
			if f.stream == 0 {
				c.advertised.connectionWindow += received.Increment
			}
		case *http2.RSTStreamFrame:
			f.code = received.ErrCode
		case *http2.GoAwayFrame:
			f.code = received.ErrCode
		case *http2.PingFrame:
			f.ack = received.IsAck()
		}
		c.received <- f
	}
}

// frames returns what arrives within the network's latency.
func (c *rawClient) frames() (frames []frame) {
	time.Sleep(100 * time.Millisecond)
	synctest.Wait()
	for len(c.received) > 0 {
		frames = append(frames, <-c.received)
	}
	return frames
}

func (c *rawClient) expect(want frame) {
	c.t.Helper()
	if got := c.frames(); !slices.Contains(got, want) {
		c.t.Fatalf("got %+v, want %+v", got, want)
	}
}

// request begins a request that has a body.
func (c *rawClient) request(stream uint32, path string, more ...hpack.HeaderField) {
	c.t.Helper()
	var block bytes.Buffer
	encoder := hpack.NewEncoder(&block)
	fields := []hpack.HeaderField{
		{Name: ":method", Value: "POST"}, {Name: ":scheme", Value: "https"}, {Name: ":authority", Value: "a"}, {Name: ":path", Value: path},
	}
	for _, field := range append(fields, more...) {
		field.Sensitive = true // keeps the table of the server's decoder empty
		must(c.t, encoder.WriteField(field))
	}
	must(c.t, c.framer.WriteHeaders(http2.HeadersFrameParam{StreamID: stream, BlockFragment: block.Bytes(), EndHeaders: true}))
}

func TestHTTP2AdvertisesItsLimits(t *testing.T) {
	eachClient(t, func(t *testing.T, w *wireTest) {
		got := w.advertised
		got.idleTimeout = w.want.idleTimeout // no frame has it
		// A window starts at 65,535 bytes, and net/http sends no update for one byte.
		got.connectionWindow = max(got.connectionWindow, 64<<10)
		if got != w.want {
			t.Errorf("got %+v, want %+v", got, w.want)
		}
	})
}

func TestHTTP2LimitsStreams(t *testing.T) {
	eachClient(t, func(t *testing.T, w *wireTest) {
		for i := range w.want.streams + 1 {
			w.request(2*i+1, "/hold")
		}
		got := w.frames()
		refused := slices.ContainsFunc(got, func(f frame) bool { return f.kind == http2.FrameRSTStream && f.stream == 2*w.want.streams+1 })
		if !refused || len(w.requests) != int(w.want.streams) {
			t.Errorf("%d requests have reached the handler, and the client got %+v", len(w.requests), got)
		}
	})
}

func TestHTTP2LimitsFrames(t *testing.T) {
	eachClient(t, func(t *testing.T, w *wireTest) {
		w.request(1, "/hold")
		must(t, w.framer.WriteData(1, false, make([]byte, w.want.frameSize)))
		if got := w.frames(); len(got) > 0 {
			t.Fatalf("a frame at the limit caused %+v", got)
		}
		must(t, w.framer.WriteData(1, false, make([]byte, w.want.frameSize+1)))
		w.expect(frame{kind: http2.FrameGoAway, code: http2.ErrCodeFrameSize})
	})
}

func TestHTTP2LimitsUnreadBodies(t *testing.T) {
	eachClient(t, func(t *testing.T, w *wireTest) {
		w.request(1, "/hold")
		for left := min(w.want.streamWindow, w.advertised.connectionWindow); left > 0; left -= min(left, 1024) {
			must(t, w.framer.WriteData(1, false, make([]byte, min(left, 1024))))
		}
		refusal := frame{kind: http2.FrameRSTStream, stream: 1, code: http2.ErrCodeFlowControl}
		if got := w.frames(); slices.Contains(got, refusal) {
			t.Fatalf("a full window caused %+v", got)
		}
		must(t, w.framer.WriteData(1, false, make([]byte, 2))) // the server may have added the window's last byte
		w.expect(refusal)
	})
}

func TestHTTP2LimitsHeaders(t *testing.T) {
	eachClient(t, func(t *testing.T, w *wireTest) {
		w.request(1, "/", hpack.HeaderField{Name: "large", Value: strings.Repeat("x", 8<<10)})
		if got := w.frames(); len(got) == 0 || len(w.requests) > 0 {
			t.Errorf("%d requests have reached the handler, and the client got %+v", len(w.requests), got)
		}
	})
}

func TestHTTP2ClosesIdleConnections(t *testing.T) {
	eachClient(t, func(t *testing.T, w *wireTest) {
		time.Sleep(w.want.idleTimeout - time.Second)
		if got := w.frames(); len(got) > 0 {
			t.Fatalf("before the timeout, the client got %+v", got)
		}
		time.Sleep(time.Second)
		w.expect(frame{kind: http2.FrameGoAway})
		<-w.closed
	})
}

func TestHTTP2PingsASilentClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWireTest(t, certifiedLimits)
		w.request(1, "/hold")
		time.Sleep(5 * time.Minute)
		w.expect(frame{kind: http2.FramePing})
		<-w.closed
	})
}

func TestHTTP2RequestKnowsItsConnection(t *testing.T) {
	eachClient(t, func(t *testing.T, w *wireTest) {
		w.request(1, "/hold")
		r := <-w.requests
		if r.ProtoMajor != 2 || r.TLS == nil || r.RemoteAddr != "x:1" {
			t.Fatalf("the request has %s, the TLS state %v, and the address %s", r.Proto, r.TLS, r.RemoteAddr)
		}
		if certified := len(r.TLS.PeerCertificates) > 0; certified != (w.want == certifiedLimits) {
			t.Errorf("the request has %d certificates", len(r.TLS.PeerCertificates))
		}
		for _, key := range []hookKey{"base", "conn"} {
			if got := r.Context().Value(key); got != true {
				t.Errorf("the context has %v from the hook %q", got, key)
			}
		}
	})
}

func TestHTTP2StopsGracefully(t *testing.T) {
	eachClient(t, func(t *testing.T, w *wireTest) {
		w.request(1, "/hold")
		<-w.requests
		stopped := make(chan error, 1)
		go func() { stopped <- w.server.Shutdown(t.Context()) }()
		w.expect(frame{kind: http2.FrameGoAway})
		time.Sleep(5 * time.Second)
		if len(stopped) > 0 {
			t.Fatal("Shutdown did not wait for the request")
		}
		close(w.release)
		w.expect(frame{kind: http2.FrameHeaders, stream: 1})
		must(t, <-stopped)
		<-w.closed
	})
}

func TestHTTP2EndsWithClose(t *testing.T) {
	eachClient(t, func(t *testing.T, w *wireTest) {
		w.request(1, "/hold")
		r := <-w.requests
		must(t, w.server.Close())
		w.frames()
		if r.Context().Err() == nil {
			t.Error("the request goes on")
		}
		<-w.closed
	})
}

func TestHTTP2IsNotReadDuringAPause(t *testing.T) {
	eachClient(t, func(t *testing.T, w *wireTest) {
		w.request(1, "/hold")
		r := <-w.requests
		synctest.Wait()
		resume, _ := PauseReads(r)
		if resume == nil {
			t.Fatal("the connection cannot be paused")
		}
		must(t, w.framer.WritePing(false, [8]byte{})) // for the read that has begun already
		w.frames()
		w.request(3, "/")
		if got := w.frames(); len(got) > 0 || len(w.requests) > 0 {
			t.Errorf("during the pause, the handler got %d requests, and the client %+v", len(w.requests), got)
		}
		resume()
		w.expect(frame{kind: http2.FrameHeaders, stream: 3})
	})
}

// A pipe has no buffer, so each write of the server waits for the client's read.
func TestHTTP2CoalescesWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const flushes = 20
		flushed := make(chan struct{})
		srv := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			defer close(flushed)
			for range flushes {
				_, err := io.WriteString(w, "event")
				if err := errors.Join(err, http.NewResponseController(w).Flush()); err != nil {
					t.Error(err)
				}
			}
		})}
		must(t, ServeHTTP2(srv, nil))
		srv.TLSConfig.GetCertificate = newCredentials(t).Server("a-00000001").GetCertificate
		srv.TLSConfig.SessionTicketsDisabled = true
		near, far := net.Pipe()
		go srv.Serve(&singleListener{conn: tls.Server(far, srv.TLSConfig)}) // ends at once
		conn := tls.Client(near, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{http2.NextProtoTLS}})
		newRawClient(t, conn).request(1, "/")
		defer near.Close()
		<-flushed
		records := 0
		var wire []byte
		for bytes.Count(wire, []byte("event")) < flushes {
			buffer := make([]byte, 16<<10)
			n, err := conn.Read(buffer) // returns at most one record
			must(t, err)
			wire = append(wire, buffer[:n]...)
			records++
		}
		if records > 3 {
			t.Errorf("%d flushes came in %d TLS records", flushes, records)
		}
	})
}

// If net/http ever serves HTTP/2 by itself, the limits must not vanish silently.
func TestHTTP2WithoutLimitsIsRefused(t *testing.T) {
	ours := &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("the request was served") })}
	must(t, ServeHTTP2(ours, nil))
	plain := httptest.NewUnstartedServer(ours.Handler)
	plain.EnableHTTP2 = true
	plain.StartTLS()
	defer plain.Close()
	resp, err := plain.Client().Get(plain.URL)
	must(t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	must(t, err)
	if resp.StatusCode != http.StatusInternalServerError || !bytes.Contains(body, []byte("lack their limits")) {
		t.Errorf("%s: %s", resp.Status, body)
	}
}
