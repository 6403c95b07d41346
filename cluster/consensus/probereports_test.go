package consensus

import (
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
)

func TestProbeReportsReachEveryReplica(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSimCluster(t, 4, 3, nil)
		defer c.stop()
		leader, _ := c.leader().current()
		first, _ := c.followersOf(c.leader())[0].current()
		second, _ := c.followersOf(c.leader())[1].current()
		const failed = `{"node":"w2","state":"failed","silence":5}`
		for _, step := range []struct {
			name    string
			at      *Node
			results string
			wait    time.Duration
			code    int
			known   bool
		}{
			{"a report", first, failed, 0, 200, true},
			{"too many results", first, strings.Repeat(failed+",", wire.MaxProbeResults) + failed, 0, 400, true},
			{"a long name", first, `{"node":"` + strings.Repeat("<", 200) + `"}`, 0, 400, true},
			{"it is withdrawn at another server", second, "", 0, 200, false},
			{"it expires", leader, failed, reportTTL, 200, false},
		} {
			body := `{"probes":{"observer":"w3","results":[` + step.results + `]}}`
			w := httptest.NewRecorder()
			r := httptest.NewRequestWithContext(t.Context(), "POST", wire.PathHeartbeat, strings.NewReader(body))
			r.Header.Set("X-Node", "w1")
			routesOf(step.at).ServeHTTP(w, r)
			if w.Code != step.code {
				t.Fatalf("%s: %d %s", step.name, w.Code, w.Body)
			}
			time.Sleep(step.wait) // in a bubble
			for _, n := range []*Node{leader, first, second} {
				got := n.ProbeReports()
				if step.known && (len(got) != 1 || got["w1"].Results[0] != wire.ProbeResult{Node: "w2", State: wire.ProbeFailed, Silence: 5}) || !step.known && len(got) > 0 {
					t.Errorf("%s: %s has %+v", step.name, n.cfg.ID, got)
				}
			}
		}
		if len(leader.ProbeReportsChanged()) != 1 {
			t.Error("the leader's controller was not woken")
		}
	})
}
