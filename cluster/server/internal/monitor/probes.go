package monitor

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shepherd-project/shepherd/api/findings"
	"github.com/shepherd-project/shepherd/api/wire"
)

const (
	// startDelay leaves the CPU of a new leader to the writes and the controllers that have waited for it.
	startDelay     = 2 * time.Second
	memberPeriod   = period / 2
	diagnosePeriod = 20 * time.Second
)

// term is one leadership, with its probes.
type term struct {
	number   uint64
	begun    time.Time
	ctx      context.Context
	cancel   context.CancelFunc
	probes   sync.WaitGroup
	unprobed atomic.Int32 // probes that have not run yet
}

// serverEvidence is replaced, never changed, so a State may share its parts.
type serverEvidence struct {
	status    *wire.ClusterStatus
	silent    map[string]time.Duration
	responses map[string]*findings.Response
	backups   *findings.Backups
}

func (m *Monitor) begin(number uint64) *term {
	t := &term{number: number, begun: time.Now()}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	m.forgetProbes()
	repeat := func(interval time.Duration, probe func(context.Context)) {
		t.unprobed.Add(1)
		t.probes.Go(func() {
			timer := time.NewTimer(startDelay)
			defer timer.Stop()
			for first := true; ; first = false {
				select {
				case <-t.ctx.Done():
					return
				case <-timer.C:
				}
				timer.Reset(interval)
				probe(t.ctx)
				if first && t.unprobed.Add(-1) == 0 {
					m.wake()
				}
			}
		})
	}
	repeat(memberPeriod, m.probeMembers)
	repeat(diagnosePeriod, m.probeServers)
	repeat(period, func(ctx context.Context) {
		if _, err := m.cached(ctx, t.begun, m.judge); err == nil { // a report names the sites; tick logs an error
			m.probeSites(ctx, false)
		}
	})
	return t
}

func (m *Monitor) end(t *term) {
	if t == nil {
		return
	}
	t.cancel()
	t.probes.Wait()
	m.forgetProbes()
	m.publish(nil)
	m.metrics.show(nil)
}

func (m *Monitor) forgetProbes() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.servers, m.sites = serverEvidence{}, nil
}

func (m *Monitor) readProbes(s *findings.State) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s.Status, s.Silent, s.Responses, s.Backups = m.servers.status, m.servers.silent, m.servers.responses, m.servers.backups
	s.Probes = map[string]findings.Probe{}
	for url, site := range m.sites {
		if !site.probed.IsZero() {
			s.Probes[url] = site.result
		}
	}
}

// probeMembers asks for the servers' health and the nodes' heartbeats. A change is judged at once.
func (m *Monitor) probeMembers(ctx context.Context) {
	status := m.cfg.Cluster.Status(ctx)
	ages, err := m.cfg.Cluster.Ages(ctx)
	if ctx.Err() != nil {
		return
	}
	// By default 15 s, which is a heartbeat and a half. It also finds what gets no early verdict, such as the
	// loss of half the nodes. No action follows from it, so it need not grow with the load as timeouts do.
	overdue := max(m.cfg.NodeGrace*3/8, 15*time.Second)
	silent := map[string]time.Duration{}
	for node, age := range ages {
		if age > overdue {
			silent[node] = age
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	before := m.servers
	if err != nil { // without a quorum nothing new is known
		silent = before.silent
	}
	m.servers.status, m.servers.silent = &status, silent
	sameHealth := func(a, b wire.Member) bool { return a.Healthy == b.Healthy }
	if before.status != nil && (len(silent) != len(before.silent) || !slices.EqualFunc(before.status.Members, status.Members, sameHealth)) {
		m.wake()
	}
}

// probeServers asks for the diagnoses and the backups. A server that does not respond keeps its last
// diagnosis, so that its problems do not seem to end with its outage.
func (m *Monitor) probeServers(ctx context.Context) {
	var backups *findings.Backups
	var requests sync.WaitGroup
	requests.Go(func() {
		if err := convert(m.cfg.Backups(ctx), &backups); err != nil {
			m.cfg.Logger.Error("the backups are not judged", "error", err)
		}
	})
	members := m.cfg.Cluster.Servers()
	responses := make([]*findings.Response, len(members))
	for i, member := range members {
		requests.Go(func() {
			r := &findings.Response{}
			if err := m.diagnose(ctx, member, &r.Server); err != nil {
				m.cfg.Logger.Debug("a server has sent no diagnosis", "server", member.Name, "error", err)
				return
			}
			responses[i] = r
		})
	}
	requests.Wait()
	m.mu.Lock()
	defer m.mu.Unlock()
	known := map[string]*findings.Response{}
	maps.Copy(known, m.servers.responses)
	for i, r := range responses {
		if r != nil {
			known["server/"+members[i].Name] = r
		}
	}
	m.servers.responses, m.servers.backups = known, backups
}

// diagnose does not wait for this server's disk beyond the end of the term.
func (m *Monitor) diagnose(ctx context.Context, member wire.Server, into *wire.ServerDiagnosis) error {
	if member.ID != m.cfg.Cluster.ID() {
		return m.ask(ctx, member.Address, wire.PathDiagnosis, into)
	}
	own := make(chan wire.ServerDiagnosis, 1)
	go func() { own <- m.cfg.Diagnose() }()
	select {
	case *into = <-own:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// convert decodes a value's JSON into another type.
func convert(from, into any) error {
	text, err := json.Marshal(from)
	if err != nil {
		return err
	}
	return json.Unmarshal(text, into)
}
