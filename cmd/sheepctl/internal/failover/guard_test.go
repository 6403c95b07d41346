package failover

import (
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"

	"github.com/shepherd-project/shepherd/cluster/simnet"
)

// The read goes through client-go, which repeats it when a connection breaks, and is then asked
// for again and again, as the dashboard does.
func TestReadIsNotCarriedToAThirdServer(t *testing.T) {
	for _, tt := range []struct {
		name, kills     string
		pinned, inBody  bool
		takes, restarts time.Duration
		got, result     string
		mostDown        int
	}{
		{name: "one server is killed", kills: "a", got: "abbb", mostDown: 1},
		{name: "one is killed during a slow read", kills: "a", takes: time.Second, got: "abbb", mostDown: 1},
		{name: "it kills all", kills: "abc", got: "ab", result: "not sent to another server", mostDown: 2},
		{name: "it kills during the response", kills: "abc", inBody: true, got: "ab", result: "not sent to another server", mostDown: 2},
		{name: "the first one restarts", kills: "abc", takes: time.Second, restarts: 3 * time.Second, got: "ab", result: "not sent to another server", mostDown: 1},
		{name: "one address", kills: "abc", pinned: true, restarts: time.Millisecond, got: "aa", result: "not sent to another server", mostDown: 1},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network := simnet.New(1)
				var mu sync.Mutex
				got, down, mostDown := "", map[string]bool{}, 0
				crash := func(name string) {
					mu.Lock()
					defer mu.Unlock()
					down[name] = true
					mostDown = max(mostDown, len(down))
					if tt.restarts > 0 {
						time.AfterFunc(tt.restarts, func() { mu.Lock(); delete(down, name); mu.Unlock() })
					}
				}
				for _, name := range []string{"a", "b", "c"} {
					server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
						mu.Lock()
						dead := down[name]
						if !dead && r.URL.Path == "/x" {
							got += name
						}
						mu.Unlock()
						if dead {
							die(w, r)
						}
						if r.URL.Path != "/x" || !strings.Contains(tt.kills, name) {
							return
						}
						if tt.inBody {
							io.WriteString(w, "{")
							w.(http.Flusher).Flush()
						}
						time.Sleep(tt.takes)
						crash(name)
						die(w, r)
					})}
					go server.Serve(network.Listen("tcp", name+":1"))
					defer server.Close()
				}
				base := &http.Transport{DisableKeepAlives: true, DialTLSContext: func(_ context.Context, _, to string) (net.Conn, error) {
					return network.Dial(t.Context(), "tcp", "client:1", to)
				}}
				config := &rest.Config{Host: "https://a:1", Transport: base}
				config.NegotiatedSerializer = scheme.Codecs.WithoutConversion()
				if tt.pinned {
					config.Wrap(new(Guard).Wrap)
				} else {
					config.Wrap(New(config, []string{"a:1", "b:1", "c:1"}).Wrap)
				}
				client, err := rest.UnversionedRESTClientFor(config)
				if err != nil {
					t.Fatal(err)
				}
				for range 3 {
					_, err = client.Get().AbsPath("/x").DoRaw(t.Context())
					time.Sleep(5 * time.Second)
				}
				mu.Lock()
				defer mu.Unlock()
				if got != tt.got || mostDown != tt.mostDown || (err == nil) != (tt.result == "") || err != nil && !strings.Contains(err.Error(), tt.result) {
					t.Errorf("sent to %q, %d down at once, error %v; want %q, %d, %q", got, mostDown, err, tt.got, tt.mostDown, tt.result)
				}
			})
		})
	}
}
