package proxy

import (
	"net"
	"net/http"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// The kernel of a frozen pod completes handshakes, and nothing accepts them.
func TestNewRequestsAvoidAFrozenEndpoint(t *testing.T) {
	t.Parallel()
	frozen := must(net.Listen("tcp", "127.0.0.1:0"))
	defer frozen.Close()
	f := newFixture(t, addressOf(frozen.Addr()))
	endpoint := f.server.routes.Load().backends.Get("web").set.Load().usable[0]
	waiting := make(chan string, 1)
	go func() { waiting <- f.send("GET", "/", nil) }()
	testenv.Until(t, "a stalled endpoint", endpoint.stalled.Load)
	f.setEndpoints(ready(addressOf(frozen.Addr()), serve(t, says("other")))...)
	for range 4 {
		want(t, f.send("POST", "/", nil), "200 other")
	}

	// If it was only busy, its request is not lost, and it gets new ones again.
	server := &http.Server{Handler: says("thawed")}
	defer server.Close()
	go func() { _ = server.Serve(frozen) }() // until Close
	want(t, <-waiting, "200 thawed")
	testenv.Until(t, "a new request to it", func() bool { return f.send("GET", "/", nil) == "200 thawed" })
}
