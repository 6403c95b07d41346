package consensus

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/internal/routes"
	"github.com/shepherd-project/shepherd/fsm"
)

// followersOf are the servers that do not lead.
func (c *simCluster) followersOf(leader *simHost) (list []*simHost) {
	for _, h := range c.hosts {
		if h != leader {
			list = append(list, h)
		}
	}
	return list
}

func mustAges(t *testing.T, n *Node) map[string]time.Duration {
	t.Helper()
	ages, err := n.Ages(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return ages
}

func isAbout(d, want time.Duration) bool {
	return d >= want-20*time.Millisecond && d <= want+20*time.Millisecond
}

// TestAgesOutliveTheLeader: an agent and the leader die together. The next
// leader knows at once how long ago the agent was heard, and that the other
// agent lives: no amnesty for the one, no alarm for the other.
func TestAgesOutliveTheLeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSimCluster(t, 1, 3, nil)
		defer c.stop()
		leader := c.leader()
		entry, _ := c.followersOf(leader)[0].current()
		died := time.Now()
		replicas, err := entry.Heartbeat(t.Context(), "dies")
		if err != nil || replicas < 2 {
			t.Fatalf("%d replicas, %v", replicas, err)
		}
		c.crash(leader)
		next := c.waitLeader()
		heard := time.Now()
		if _, err := entry.Heartbeat(t.Context(), "lives"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second)
		ages := mustAges(t, next)
		if !isAbout(ages["dies"], time.Since(died)) || !isAbout(ages["lives"], time.Since(heard)) {
			t.Errorf("after %v: %v", time.Since(died), ages)
		}
		// The one that restarts has heard nothing; what it says can only delay.
		c.restart(leader)
		c.converge()
		if age := mustAges(t, c.waitLeader())["dies"]; age > time.Since(died)+20*time.Millisecond {
			t.Errorf("after %v the age is %v", time.Since(died), age)
		}
	})
}

// TestAgesDoNotWaitForAStoppedServer: the old leader is there and does not
// respond, as one that is stopped. The first reconcile of the next one's node
// controller asks for ages, and waits for those that respond.
func TestAgesDoNotWaitForAStoppedServer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newMeteredCluster(t, 1, 3, nil)
		defer w.stop()
		old, others := w.split()
		w.net.isolate(old.addr, w.addrs(), true)
		w.mustWrite(others)
		next, begun := w.waitLeader(), time.Now()
		mustAges(t, next)
		if took := time.Since(begun); took > 20*time.Millisecond {
			t.Errorf("it took %v", took)
		}
		w.converge()
	})
}

func TestAgesHoldUnheardNodesAndUptime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSimCluster(t, 2, 1, nil)
		defer c.stop()
		n, store := c.hosts[0].current()
		time.Sleep(30 * time.Second)
		term, _ := n.Leadership()
		res, err := n.Propose(t.Context(), fsm.Command{Term: term, Ops: []fsm.Op{{Verb: fsm.Create, Key: fsm.Key{Resource: "nodes", Name: "silent"}, UID: "u", Data: []byte("x")}}})
		if err != nil || res.Code != fsm.OK {
			t.Fatal(res, err)
		}
		ages := mustAges(t, n)
		if age, ok := ages["silent"]; !ok || age < 30*time.Second || age > 31*time.Second {
			t.Errorf("a node never heard of: %v", ages)
		}
		if now := store.View().Time(); time.Since(now).Abs() > time.Minute {
			t.Errorf("cluster time is %v", now)
		}
		if _, err := n.Heartbeat(t.Context(), "gone"); err != nil {
			t.Fatal(err)
		}
		n.live.record("gone", time.Hour) // an older age changes nothing
		if age := mustAges(t, n)["gone"]; age > time.Second {
			t.Errorf("age went back to %v", age)
		}
		time.Sleep(2 * forgetAfter)
		ages = mustAges(t, n)
		if _, ok := ages["gone"]; ok || len(ages) != 1 {
			t.Errorf("a node long gone is remembered: %v", ages)
		}
	})
}

func TestHeartbeatNeedsAMajority(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSimCluster(t, 3, 3, nil)
		defer c.stop()
		leader := c.leader()
		alone, _ := leader.current()
		c.net.isolate(leader.addr, c.addrs(), true)
		if _, err := alone.Ages(t.Context()); !errors.Is(err, ErrNoQuorum) && !errors.Is(err, ErrNotLeader) {
			t.Errorf("ages without a majority: %v, want ErrNoQuorum or ErrNotLeader", err)
		}
		if _, err := alone.Heartbeat(t.Context(), "w1"); !errors.Is(err, ErrNoQuorum) {
			t.Errorf("heartbeat without a majority: %v", err)
		}
		other, _ := c.followersOf(leader)[0].current()
		if _, err := other.Heartbeat(t.Context(), "w1"); err != nil {
			t.Errorf("heartbeat with a majority: %v", err)
		}
		poll(t, "the cut-off leader steps down", func() error {
			if _, leading := alone.Leadership(); leading {
				return errors.New("it leads")
			}
			return nil
		})
		if _, err := alone.Ages(t.Context()); !errors.Is(err, ErrNotLeader) {
			t.Errorf("ages without leading: %v", err)
		}
		c.net.heal()
	})
}

// A node stays unreachable while its heartbeats reach the leader late.
func TestTimingScaleDelaysNoHeartbeat(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSimCluster(t, 3, 3, func(cfg *Config) { cfg.Timing.Scale = 8 })
		defer c.stop()
		leader := c.leader()
		entry, _ := c.followersOf(leader)[0].current()
		began := time.Now()
		if _, err := entry.Heartbeat(t.Context(), "w1"); err != nil {
			t.Fatal(err)
		}
		if took, limit := time.Since(began), 2*DefaultTiming().Collect; took > limit {
			t.Errorf("the heartbeat took %v of simulated time, want at most %v", took, limit)
		}
	})
}

// routesOf serves a node's routes to callers that name themselves in the header X-Node or X-Admin.
func routesOf(n *Node) http.Handler {
	by := func(header string) routes.Guard {
		return func(r *http.Request) (string, error) {
			if name := r.Header.Get(header); name != "" {
				return name, nil
			}
			return "", errors.New("the header is missing")
		}
	}
	admin := by("X-Admin")
	mux := routes.NewMux(routes.Guards{routes.Node: by("X-Node"), routes.Administrator: admin, routes.AdminCertificateOrRBAC: admin})
	n.Register(mux)
	return mux
}

func TestHandlerServesWhoMayAsk(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSimCluster(t, 4, 3, nil)
		defer c.stop()
		old := c.leader()
		follower, _ := c.followersOf(old)[0].current()
		ask := func(method, path, header, body string, into any) int {
			r := httptest.NewRequestWithContext(t.Context(), method, path, strings.NewReader(body))
			if header != "" {
				r.Header.Set(header, "w1")
			}
			w := httptest.NewRecorder()
			routesOf(follower).ServeHTTP(w, r)
			if into != nil {
				if err := json.Unmarshal(w.Body.Bytes(), into); err != nil {
					t.Fatalf("%s %s: %v: %s", method, path, err, w.Body)
				}
			}
			return w.Code
		}
		var ack wire.HeartbeatAck
		if code := ask("POST", wire.PathHeartbeat, "X-Node", `{"sequence":7}`, &ack); code != 200 || ack.Sequence != 7 || ack.Replicas < 2 {
			t.Errorf("heartbeat: %d %+v", code, ack)
		}
		codes := make(chan int, 10)
		for range 10 {
			go func() { codes <- ask("POST", wire.PathHeartbeat, "X-Node", `{"sequence":8}`, nil) }()
		}
		count := map[int]int{}
		for range 10 {
			count[<-codes]++
		}
		if count[200] != maxPendingHeartbeats || count[429] != 10-maxPendingHeartbeats {
			t.Errorf("ten heartbeats of one node at once: %v", count)
		}
		for _, denied := range []struct{ method, path, header string }{
			{"POST", wire.PathHeartbeat, ""}, {"POST", wire.PathHeartbeat, "X-Admin"},
			{"GET", wire.PathStatus, "X-Node"}, {"POST", wire.PathTransfer, "X-Node"},
		} {
			if code := ask(denied.method, denied.path, denied.header, `{}`, nil); code != 401 {
				t.Errorf("%+v: %d", denied, code)
			}
		}
		if code := ask("POST", wire.PathHeartbeat, "X-Node", `{"sequence":`, nil); code != 400 {
			t.Errorf("half a heartbeat: %d", code)
		}
		if code := ask("POST", wire.PathHeartbeat, "X-Node", `{"bootID":"`+strings.Repeat("x", maxSmallBody)+`"}`, nil); code != 400 {
			t.Errorf("a huge heartbeat: %d", code)
		}
		if list := follower.Servers(); len(list) != 3 || list[0].Name != "s1" {
			t.Errorf("servers: %+v", list)
		}
		var st wire.ClusterStatus
		if code := ask("GET", wire.PathStatus, "X-Admin", "", &st); code != 200 || st.Leader != old.name || len(st.Members) != 3 || st.Message != "" {
			t.Errorf("status: %d %+v", code, st)
		}
		for _, m := range st.Members {
			if !m.Healthy || m.LastIndex == 0 || m.AppliedIndex == 0 {
				t.Errorf("member: %+v", m)
			}
		}
		if code := ask("POST", wire.PathTransfer, "X-Admin", `{"name":"nobody"}`, nil); code != 404 {
			t.Errorf("transfer to nobody: %d", code)
		}
		var moved wire.TransferResponse
		if code := ask("POST", wire.PathTransfer, "X-Admin", `{"name":"`+follower.Name()+`"}`, &moved); code != 200 || moved.Leader != follower.Name() {
			t.Errorf("transfer: %d %+v", code, moved)
		}
		if code := ask("POST", wire.PathTransfer, "X-Admin", `{}`, &moved); code != 200 || moved.Leader == follower.Name() {
			t.Errorf("transfer to whoever is best: %d %+v", code, moved)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if status, _, err := c.write(ctx, c.hosts[0], "PUT", "/r", "x"); err != nil || status != 200 {
			t.Errorf("write after transfers: %d, %v", status, err)
		}
	})
}

// TestHeartbeatsShareMessages: many agents' heartbeats reach the other replicas
// in few messages, and each is acknowledged only once a majority knows it. What
// a round could not tell goes out with the next.
func TestHeartbeatsShareMessages(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSimCluster(t, 5, 3, nil)
		defer c.stop()
		leader := c.leader()
		entry, _ := c.followersOf(leader)[0].current()
		const agents = 3 * maxAges / 2
		beat := func() (failed int64) {
			var wg sync.WaitGroup
			var lost atomic.Int64
			for i := range agents {
				wg.Go(func() {
					if got, err := entry.Heartbeat(t.Context(), fmt.Sprintf("w%d", i)); err != nil || got < 2 {
						lost.Add(1)
					}
				})
			}
			wg.Wait()
			return lost.Load()
		}
		if failed := beat(); failed > 0 {
			t.Errorf("%d of %d heartbeats were not acknowledged", failed, agents)
		}
		// Two messages for so many to each of two replicas, and a second round for
		// those who came while the first began. Heartbeats are acknowledged once
		// one of the two knows them: the other is told all the same, a little later.
		time.Sleep(entry.timing.Round)
		if got := readMetric(t, entry.metrics.heartbeatMessages); got < 4 || got > 8 {
			t.Errorf("%v messages for %d heartbeats", got, agents)
		}
		time.Sleep(time.Minute)
		for _, h := range c.hosts {
			c.net.isolate(h.addr, c.addrs(), true)
		}
		if failed := beat(); failed != agents {
			t.Errorf("nobody was told, and %d of %d heartbeats were acknowledged", agents-failed, agents)
		}
		time.Sleep(10 * time.Second)
		c.net.heal()
		poll(t, "a heartbeat is acknowledged", func() error {
			_, err := entry.Heartbeat(t.Context(), "w0")
			return err
		})
		// All replicas have been told of each, with the heartbeat of the one.
		for _, h := range c.hosts {
			n, _ := h.current()
			poll(t, "the replica has been told", func() error {
				_, ages := n.live.ages()
				for _, a := range ages {
					if a.Age > time.Minute {
						return fmt.Errorf("%s heard %s %v ago", h.name, a.Node, a.Age)
					}
				}
				return nil
			})
		}
	})
}

// readMetric is the value of a counter or a gauge.
func readMetric(t *testing.T, m prometheus.Metric) float64 {
	t.Helper()
	var out dto.Metric
	if err := m.Write(&out); err != nil {
		t.Fatal(err)
	}
	return out.GetCounter().GetValue() + out.GetGauge().GetValue()
}
