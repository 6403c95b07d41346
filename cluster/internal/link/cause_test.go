package link

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
)

func TestRefusalKeepsItsCause(t *testing.T) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set(wire.HeaderCause, string(wire.CauseRepairing))
		http.Error(w, "not now", http.StatusServiceUnavailable)
	}))
	server.Config.Protocols = new(http.Protocols)
	server.Config.Protocols.SetUnencryptedHTTP2(true)
	server.Start()
	defer server.Close()
	client := NewClient(func(ctx context.Context, address string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", address)
	}, time.Minute)
	defer client.Close()
	_, err := client.Post(t.Context(), server.Listener.Addr().String(), wire.LinkStatus, nil)
	if got := wire.CauseOf(err); got != wire.CauseRepairing {
		t.Errorf("%v has the cause %q", err, got)
	}
}
