package failover

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"k8s.io/client-go/rest"
)

// net/http does not document that its error for a reset stream converts to that of x/net.
func TestAResetStreamIsNoFailureOfTheServer(t *testing.T) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ProtoMajor != 2 {
			t.Errorf("the request came by %s", r.Proto)
		}
		if r.URL.Path == "/body" {
			w.(http.Flusher).Flush()
		}
		die(w, r)
	}))
	server.EnableHTTP2 = true
	server.StartTLS()
	defer server.Close()
	clientGo, err := rest.TransportFor(&rest.Config{TLSClientConfig: rest.TLSClientConfig{Insecure: true}})
	if err != nil {
		t.Fatal(err)
	}

	for name, transport := range map[string]http.RoundTripper{"client-go": clientGo, "net/http": server.Client().Transport} {
		for _, path := range []string{"/header", "/body"} {
			var guard Guard
			resp, err := (&http.Client{Transport: guard.Wrap(transport)}).Get(server.URL + path)
			if err == nil {
				_, err = io.ReadAll(resp.Body)
				err = errors.Join(err, resp.Body.Close())
			}
			if err == nil || len(guard.losses) > 0 {
				t.Errorf("%s, %s: the read ended with %v, and the guard counts %v", name, path, err, guard.losses)
			}
		}
	}
}
