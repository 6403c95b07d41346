package monitor

import (
	"context"
	"encoding/json"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/api/ingress/trial"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// An agent of v0.11.0 responds with 404. No rollout waits for it, and it hides no other's report.
func TestEvidenceBesideAnOutdatedAgent(t *testing.T) {
	agents := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Host == "outdated" {
			http.NotFound(w, r)
		} else if err := json.NewEncoder(w).Encode(trial.Report{Routed: true, Counts: trial.Counts{Requests: 7}}); err != nil {
			t.Error(err)
		}
	}))
	defer agents.Close()
	f := newFixture(t)
	f.cfg.DialNode = func(ctx context.Context, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", agents.Listener.Addr().String())
	}
	for want, nodes := range map[int][]string{0: {"outdated"}, 14: {"outdated", "w1", "w2"}} {
		f.checkers.nodes, f.checkers.read = nodes, time.Now().Add(time.Hour)
		testenv.Until(t, "all reports", func() bool {
			if err := f.Watch(t.Context(), trial.Watch{ID: "uid", Revision: int64(want)}); err != nil {
				t.Fatal(err)
			}
			e := f.Evidence()["uid"]
			responded := false
			f.trials.mu.Lock()
			defer f.trials.mu.Unlock()
			if r := f.trials.watched["uid"]; r != nil {
				responded = r.proxies["outdated"].responded // and not only timed out
			}
			return responded && !e.Awaited && e.Routed == (want > 0) && e.Counts.Requests == want
		})
	}
}
