package imagesend

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"k8s.io/client-go/rest"
)

// client-go does not document which configurations share a transport.
func TestEachNodeGetsItsOwnConnection(t *testing.T) {
	clients, release := make(chan string, 2), make(chan struct{})
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, err := io.Copy(io.Discard, r.Body); err != nil {
			t.Error(err)
		}
		clients <- r.RemoteAddr
		<-release
		io.WriteString(w, `{"images":[{"name":"web:1"}]}`)
	}))
	server.EnableHTTP2 = true
	server.StartTLS()
	defer server.Close()

	config := &rest.Config{Host: server.URL, TLSClientConfig: rest.TLSClientConfig{Insecure: true}}
	u := Upload{Config: config, Out: io.Discard, ErrOut: io.Discard, Archive: io.NewSectionReader(strings.NewReader("x"), 0, 1)}
	var uploads sync.WaitGroup
	defer uploads.Wait()
	defer close(release)
	start := func(node string) (from string) {
		uploads.Go(func() {
			if _, err := u.toNode(t.Context(), node); err != nil {
				t.Error(err)
				clients <- node
			}
		})
		return <-clients
	}
	if first, second := start("a"), start("b"); first == second {
		t.Errorf("both uploads came from %s", first)
	}
}
