package upstream

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/client-go/rest"
)

// missesOnePing is a transport whose first request fails.
type missesOnePing struct{ requests int }

func (m *missesOnePing) RoundTrip(*http.Request) (*http.Response, error) {
	if m.requests++; m.requests == 1 {
		return nil, errNoPong
	}
	return httptest.NewRecorder().Result(), nil
}

func TestClientGoRepeatsAReadAfterAMissedPing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		config := &rest.Config{Host: "http://127.0.0.1", Transport: &missesOnePing{}}
		config.NegotiatedSerializer = serializer.NewCodecFactory(runtime.NewScheme()).WithoutConversion()
		client, err := rest.UnversionedRESTClientFor(config)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := client.Get().DoRaw(t.Context()); err != nil {
			t.Errorf("the read was not repeated: %v", err)
		}
	})
}

// pingedConn ends a silent connection, so a quiet watch lasts only if net/http sends its pings in time.
func TestPingsKeepAQuietWatchOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.(http.Flusher).Flush()
			time.Sleep(time.Hour)
			io.WriteString(w, "event")
		}))
		s.Listener.Close()
		l := &pipeListener{conns: make(chan net.Conn), closed: make(chan struct{})}
		s.Listener, s.EnableHTTP2 = l, true
		s.StartTLS()
		defer s.Close()
		cfg := DefaultConfig()
		cfg.Dial = func(context.Context, string, string) (net.Conn, error) {
			near, far := net.Pipe()
			l.conns <- far
			return near, nil
		}
		transport := newPool(t, cfg, &server{Server: s, addr: "127.0.0.1:1"}).NewTransport()
		defer transport.CloseIdleConnections()

		resp, err := (&http.Client{Transport: transport}).Get("https://" + Host + "/watch")
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		if got, err := io.ReadAll(resp.Body); string(got) != "event" || err != nil {
			t.Errorf("the watch gave %q, %v", got, err)
		}
	})
}
