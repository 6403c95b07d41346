package monitor

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cluster/health/findings"
)

// follower is the server b. Its link leads to the server a, and leader is "" once that is dead.
type follower struct {
	*fixture
	link   *Monitor
	leader string
}

func newFollower(t *testing.T, of *fixture, leader string) *follower {
	f := &follower{fixture: newFixture(t), link: of.Monitor, leader: leader}
	f.leading, f.cfg.Cluster = false, f
	return f
}

func (f *follower) ID() string                       { return "b" }
func (f *follower) LinkTransport() http.RoundTripper { return f }

func (f *follower) Leader() (id, address string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.leader, f.leader
}

func (f *follower) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	rpc.NoBody(f.link.ServeLink).ServeHTTP(w, r)
	return w.Result(), r.Context().Err()
}

func (f *follower) setLeader(id string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	close(f.changed)
	f.leader, f.leading, f.changed = id, id == f.ID(), make(chan struct{})
}

func TestASuccessorBeginsWithTheOpenFindings(t *testing.T) {
	const fullDisk = "disk-space:server/a"
	for name, knownLeader := range map[string]string{"a follower": "a", "a server that has just started": ""} {
		synctest.Test(t, func(t *testing.T) {
			a := newFixture(t)
			b := newFollower(t, a, knownLeader)
			wantReport := func(m *Monitor, fresh, wantFinding, wantUnknown bool) {
				t.Helper()
				r, err := m.report(t.Context(), fresh)
				if err != nil || has(r, fullDisk) != wantFinding || has(r, findings.AwaitedKey) != wantUnknown {
					t.Fatalf("%s: got %+v and the error %v", name, r.Findings, err)
				}
			}
			wantReport(a.Monitor, false, false, true)
			if knownLeader != "" {
				go b.FollowFindings(t.Context())
			}
			time.Sleep(time.Second)
			wantReport(a.Monitor, true, true, false)
			if knownLeader == "" {
				go b.FollowFindings(t.Context())
			}
			synctest.Wait() // no time passes between the finding and the leader's death

			b.setLeader("")
			wantReport(b.Monitor, false, true, true)
			b.setLeader("b")
			wantReport(b.Monitor, false, true, true)
			a.cfg.Diagnose = func() wire.ServerDiagnosis { return wire.ServerDiagnosis{Disk: wire.DiskDiagnosis{FreeBytes: 1 << 40}} }
			time.Sleep(time.Second)
			wantReport(b.Monitor, true, false, false)
		})
	}
}

func TestNoReportOutlastsItsLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newFixture(t)
		b := newFollower(t, a, "a")
		if r, err := b.Fresh(t.Context()); err != nil || !r.FromLeader {
			t.Fatalf("got %+v and the error %v", r, err)
		}
		b.setLeader("")
		if r, err := b.Report(t.Context()); err != nil || r.FromLeader {
			t.Errorf("without a leader: %+v and the error %v", r, err)
		}
	})
}

// A leader that has never reached a site only warns, because a firewall may keep it out.
func TestASiteThatIsDownStaysDownForTheSuccessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const url = "http://shop.test/"
		a := newFixture(t)
		b := newFollower(t, a, "a")
		probe := func(f *fixture, conn net.Conn) findings.Probe {
			f.cfg.Dial = func(context.Context, string, string) (net.Conn, error) {
				if conn == nil {
					return nil, errors.New("refused")
				}
				return conn, nil
			}
			state := &findings.State{Nodes: []*corev1.Node{readyNode("w1", "10.0.0.1")}}
			f.aim([]findings.Site{{URL: url, Addresses: []string{"10.0.0.1"}}}, state)
			time.Sleep(reuse)
			f.probeSites(t.Context(), true)
			return f.sites[url].evidence()
		}
		probe(a, respond(""))
		probe(a, nil)
		a.open.set(time.Now(), nil)
		b.copyFindings(t.Context())
		if p := probe(b.fixture, nil); !p.Failed() || !p.Reached {
			t.Errorf("got %+v", p)
		}
	})
}

func TestASilentAgentKeepsItsChecksUnknown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.put(readyNode("w1", "10.0.0.1"))
		f.cfg.DialNode = func(context.Context, string) (net.Conn, error) { return nil, errors.New("not connected") }
		for range 2 {
			if r, err := f.Fresh(t.Context()); err != nil || !r.Unchecked()("node-disk", "node/w1") {
				t.Errorf("got %+v and the error %v", r.Findings, err)
			}
			time.Sleep(usageGrace)
		}
		if f.awaited() != 0 {
			t.Error("the leader waits for the agent without an end")
		}
	})
}
