package proxy

import (
	"bufio"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/net/http2"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/api/ingress/routetable"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

func TestRefusedConnectionIsRetriedForAnyRequest(t *testing.T) {
	for _, size := range []int{1, 2 * memoryBufferBytes} {
		f := newFixture(t, refusing(t), refusing(t), serve(t, says("web")))
		body := strings.Repeat("x", size)
		for range 6 {
			want(t, f.send("POST", "/", strings.NewReader(body)), "200 web"+body)
		}
		if retries := f.server.retries.Load(); retries == 0 || retries > 2 {
			t.Errorf("%d retries: a failing endpoint must be tried, and then avoided", retries)
		}
	}
	want(t, newFixture(t, refusing(t)).send("GET", "/", nil), "502")
}

func TestBodyStaysEndedWhenTheResponseBegins(t *testing.T) {
	late := make(chan error, 1)
	address := serve(t, func(w http.ResponseWriter, r *http.Request) {
		body := &requestBody{x: &exchange{}, from: r.Body}
		_, err := io.Copy(io.Discard, body)
		err = errors.Join(err, http.NewResponseController(w).Flush())
		if err == nil {
			_, err = body.Read(make([]byte, 1))
		}
		late <- err
	})
	want(t, summary(clientFrom(t, "127.0.0.1").Post("http://"+address.String(), "", strings.NewReader("x"))), "200")
	if err := <-late; !errors.Is(err, io.EOF) {
		t.Errorf("a read after the end returned %v", err)
	}
}

func TestEndpointReturnsAfterAProbe(t *testing.T) {
	f := newFixture(t, serve(t, says("a")), serve(t, says("b")))
	f.server.routes.Load().backends.Get("web").set.Load().usable[0].failing.Store(true)
	testenv.Until(t, "a request to the endpoint", func() bool { return f.send("GET", "/", nil) == "200 a" })
}

func TestOnlyIdempotentRequestsAreRepeated(t *testing.T) {
	var arrived atomic.Int32
	crash := func(w http.ResponseWriter, r *http.Request) {
		if _, err := io.Copy(io.Discard, r.Body); err == nil && r.URL.Path == "/crash" && arrived.Add(1) == 1 {
			panic(http.ErrAbortHandler)
		}
	}
	f := newFixture(t, serve(t, crash), serve(t, crash))
	for _, c := range []struct {
		method string
		size   int
		sends  int32
	}{{"GET", 0, 2}, {"PUT", 10, 2}, {"DELETE", 0, 2}, {"PUT", 2 * memoryBufferBytes, 2}, {"POST", 0, 1}, {"POST", 10, 1}, {"PATCH", 10, 1}} {
		for range 2 { // on a reused connection, http.Transport has rules of its own
			want(t, f.send("GET", "/", nil), "200")
		}
		arrived.Store(0)
		got := f.send(c.method, "/crash", strings.NewReader(strings.Repeat("x", c.size)), "Idempotency-Key", "1")
		want(t, got, map[int32]string{1: "502", 2: "200"}[c.sends])
		if arrived.Load() != c.sends {
			t.Errorf("%+v arrived %d times", c, arrived.Load())
		}
	}
}

func TestResetHTTP2StreamIsNotRepeated(t *testing.T) {
	var arrived atomic.Int32
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	defer l.Close()
	reset := func(c net.Conn) {
		defer c.Close()
		frames := http2.NewFramer(c, c)
		_, err := io.ReadFull(c, make([]byte, len(http2.ClientPreface)))
		for err = errors.Join(err, frames.WriteSettings()); err == nil; {
			var frame http2.Frame
			if frame, err = frames.ReadFrame(); err == nil && frame.Header().Type == http2.FrameHeaders {
				arrived.Add(1)
				err = frames.WriteRSTStream(frame.Header().StreamID, http2.ErrCodeProtocol)
			}
		}
	}
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			go reset(c)
		}
	}()
	f := newFixture(t)
	f.table.Backends.Set("web", routetable.Backend{Protocol: routetable.H2C, Endpoints: ready(addressOf(l.Addr()))})
	f.apply()
	want(t, f.send("POST", "/", nil), "502")
	want(t, f.send("POST", "/", strings.NewReader("!")), "502")
	if arrived.Load() != 2 {
		t.Errorf("two requests arrived %d times", arrived.Load())
	}
}

func TestHTTPSBackend(t *testing.T) {
	backend := httptest.NewTLSServer(says("secure"))
	defer backend.Close()
	f := newFixture(t)
	endpoints := ready(refusing(t), addressOf(backend.Listener.Addr()))
	f.table.Backends.Set("web", routetable.Backend{Protocol: routetable.HTTPS, Endpoints: endpoints})
	f.apply()
	for range 2 {
		want(t, f.send("POST", "/", strings.NewReader("!")), "200 secure!")
	}
}

// hanging is a backend that responds only when it is released.
type hanging struct{ arrived, release chan struct{} }

func newHanging() *hanging { return &hanging{make(chan struct{}, 100), make(chan struct{})} }

func (h *hanging) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	says("slow")(w, r) // buffered
	h.arrived <- struct{}{}
	select {
	case <-h.release:
	case <-r.Context().Done():
	}
}

// start sends a request, and returns when it has arrived.
func (h *hanging) start(f *fixture, method string) <-chan string {
	result := make(chan string, 1)
	go func() { result <- f.send(method, "/", strings.NewReader("!")) }()
	<-h.arrived
	return result
}

func TestRequestsInFlightWhenEndpointsChange(t *testing.T) {
	t.Parallel()
	h := newHanging()
	unready, terminating, other := serve(t, h.ServeHTTP), serve(t, h.ServeHTTP), serve(t, says("other"))
	f := newFixture(t, terminating)
	drained := h.start(f, "PUT")
	draining := routetable.Endpoint{Address: terminating, Serving: true, Terminating: true}
	f.setEndpoints(append(ready(unready), draining)...)
	kept, moved := h.start(f, "POST"), h.start(f, "PUT")
	f.setEndpoints(append(ready(other), draining, routetable.Endpoint{Address: unready})...)
	want(t, <-moved, "200 other!")
	close(h.release)
	want(t, <-kept, "200 slow!")
	want(t, <-drained, "200 slow!")
	want(t, f.send("GET", "/", nil), "200 other")
	f.setEndpoints(draining)
	want(t, f.send("GET", "/", nil), "200 slow")
}

// Without a new table, as while the servers are down.
func TestRequestLeavesASilentEndpoint(t *testing.T) {
	testenv.Root(t) // for a filter on a TCP socket
	t.Parallel()
	h := newHanging()
	var plainTCP net.ListenConfig
	plainTCP.SetMultipathTCP(false) // which takes no socket filter
	lost := &httptest.Server{Listener: must(plainTCP.Listen(t.Context(), "tcp", "127.0.0.1:0")), Config: &http.Server{Handler: h}}
	lost.Start()
	defer lost.Close()
	defer close(h.release)
	endpoints := []netip.AddrPort{addressOf(lost.Listener.Addr()), serve(t, says("other"))}
	f := newFixture(t, endpoints[0])
	result := h.start(f, "PUT")
	dropAll := []unix.SockFilter{{Code: unix.BPF_RET | unix.BPF_K}}
	must(0, must(lost.Listener.(*net.TCPListener).SyscallConn()).Control(func(fd uintptr) {
		must(0, unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: 1, Filter: &dropAll[0]}))
	}))
	f.setEndpoints(ready(endpoints...)...)
	want(t, <-result, "200 other!")
	for range 4 {
		want(t, f.send("POST", "/", nil), "200 other")
	}
}

func TestDrainClosesNoIdleConnection(t *testing.T) {
	f := newFixture(t, serve(t, says("web")))
	c := f.dial(get)
	responses := bufio.NewReader(c)
	want(t, summary(http.ReadResponse(responses, nil)), "200 web")
	drained := f.server.drain()
	must(io.WriteString(c, get))
	last := must(http.ReadResponse(responses, nil))
	want(t, summary(last, nil), "200 web")
	if !last.Close {
		t.Error("the client was not told to reconnect")
	}
	<-drained
}
