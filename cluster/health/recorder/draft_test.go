package recorder

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// startingPeer is a Node whose peers refuse as a server of v0.11.0 does while it starts.
type startingPeer struct{ Node }

func (p startingPeer) LinkTransport() http.RoundTripper { return p }

func (startingPeer) RoundTrip(*http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	http.Error(w, "it is starting", http.StatusServiceUnavailable)
	return w.Result(), nil
}

func TestAPeersRefusalKeepsItsMessage(t *testing.T) {
	r := &Recorder{cfg: Config{Node: startingPeer{}}}
	if _, err := r.ask(t.Context(), "s2:1", ""); err == nil || !strings.Contains(err.Error(), "it is starting") {
		t.Errorf("got %v", err)
	}
}
