package upstream

import (
	"errors"
	"io"
	"net/http"
	"testing"
)

func TestAvoidEndsWatchesAndDials(t *testing.T) {
	a := newServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/watch" {
			w.(http.Flusher).Flush()
			<-r.Context().Done()
		}
	}))
	p := newPool(t, patient(), a)
	tr := p.NewTransport()
	closeIdle(t, tr)
	req, err := http.NewRequestWithContext(t.Context(), "GET", "https://"+Host+"/watch", nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := tr.RoundTrip(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	ips := p.ServerIPs()
	if len(ips) != 1 || !ips[0].IsLoopback() {
		t.Fatalf("the servers are at %v", ips)
	}
	p.Avoid(ips[0])
	p.mu.Lock()
	avoided := p.avoided[ips[0]]
	avoided.until = avoided.until.Add(avoided.until.Sub(avoided.since) * 100) // longer than any pause of this test
	p.avoided[ips[0]] = avoided
	p.mu.Unlock()
	if _, err := io.ReadAll(resp.Body); err == nil {
		t.Error("the watch ended without an error")
	}
	if _, err := do(t.Context(), t, tr, "GET", ""); !errors.Is(err, errAvoided) {
		t.Errorf("a request to the avoided server: %v", err)
	}
	p.Readmit(ips[0])
	if _, err := do(t.Context(), t, tr, "GET", ""); err != nil {
		t.Errorf("a request after its return: %v", err)
	}
}
