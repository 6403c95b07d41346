package monitor

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/base/loop"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/health/findings"
)

// serverEvidence is replaced, never changed, so a State may share its parts.
type serverEvidence struct {
	status    *wire.ClusterStatus
	ages      map[string]time.Duration
	responses map[string]*findings.Response
	backups   *findings.Backups
}

func (m *Monitor) forgetProbes() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.downBefore = m.downSitesLocked()
	m.probed, m.heard = 0, 0
	m.usage, m.webhooks = nil, nil
	m.servers, m.sites = serverEvidence{}, nil
	m.traffic = trafficCounts{}
}

func (m *Monitor) readProbes(s *findings.State) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.heard |= m.completeLocked(s.Nodes)
	s.Awaited = findings.AllSources &^ m.heard
	s.Usage = m.usageLocked()
	s.Copies = m.copiesLocked()
	s.WebhookErrors = m.webhooks
	s.Status = m.servers.status
	s.Responses = m.servers.responses
	s.Backups = m.servers.backups
	s.Silent = map[string]time.Duration{}
	for _, node := range s.Nodes {
		if wire.HealthOf(node) == wire.NodeSilent {
			s.Silent[node.Name] = m.servers.ages[node.Name]
		}
	}
	s.Traffic = m.traffic.evidence()
	s.Probes = map[string]findings.Probe{}
	s.Successes = map[string]time.Duration{}
	for url, site := range m.sites {
		if !site.probed.IsZero() {
			s.Probes[url] = site.evidence()
		}
		if !site.worked.IsZero() {
			s.Successes[url] = max(time.Since(site.worked), time.Nanosecond) // zero would mean never
		}
	}
}

// awaited returns the sources that the last report has lacked.
func (m *Monitor) awaited() findings.Sources {
	m.mu.Lock()
	defer m.mu.Unlock()
	return findings.AllSources &^ m.heard
}

// completeLocked returns the sources that have a result, or an error, for each of their subjects.
func (m *Monitor) completeLocked(nodes []*corev1.Node) findings.Sources {
	complete := m.probed
	if m.awaitsUsageLocked(nodes) {
		complete &^= findings.FromAgents
	}
	if !m.awaitsSitesLocked() && !m.traffic.awaitsProxy() {
		complete |= findings.FromSites
	}
	return complete
}

// probeMembers asks for the servers' health and the nodes' heartbeats. A server's change is judged at once.
func (m *Monitor) probeMembers(ctx context.Context) {
	status := m.cfg.Cluster.Status(ctx)
	ages, err := m.cfg.Cluster.Ages(ctx)
	if ctx.Err() != nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	before := m.servers
	m.servers.status = &status
	m.probed |= findings.FromMembers
	if err == nil { // without a quorum nothing new is known
		m.servers.ages = ages
	}
	sameHealth := func(a, b wire.Member) bool { return a.Healthy == b.Healthy }
	if before.status != nil && !slices.EqualFunc(before.status.Members, status.Members, sameHealth) {
		loop.Wake(m.kick)
	}
}

// probeServers asks for the diagnoses and the backups. A server that does not respond keeps its last
// diagnosis, so that its problems do not seem to end with its outage.
func (m *Monitor) probeServers(ctx context.Context) {
	var backups *findings.Backups
	var requests sync.WaitGroup
	requests.Go(func() {
		err := loop.Recover(ctx, func() error { return convert(m.cfg.Backups(ctx), &backups) })
		if err != nil {
			m.cfg.Logger.Error("the backups are not judged", "error", err)
		}
	})
	members := m.cfg.Cluster.Servers()
	responses := make([]*findings.Response, len(members))
	for i, member := range members {
		requests.Go(func() {
			r := &findings.Response{}
			err := loop.Recover(ctx, func() error { return m.diagnose(ctx, member, &r.Server) })
			if err != nil {
				m.cfg.Logger.Debug("a server has sent no diagnosis", "server", member.Name, "error", err)
				return
			}
			responses[i] = r
		})
	}
	requests.Wait()
	if ctx.Err() != nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	known := map[string]*findings.Response{}
	maps.Copy(known, m.servers.responses)
	for i, r := range responses {
		subject := "server/" + members[i].Name
		if r != nil {
			known[subject] = r
		} else if last := known[subject]; last != nil {
			known[subject] = &findings.Response{Server: last.Server, Outdated: true}
		}
	}
	m.servers.responses, m.servers.backups = known, backups
	m.probed |= findings.FromServers
}

func (m *Monitor) diagnose(ctx context.Context, member wire.Server, into *wire.ServerDiagnosis) error {
	if member.ID != m.cfg.Cluster.ID() {
		return m.ask(ctx, member.Address, wire.PathDiagnosis, into)
	}
	*into = m.cfg.Diagnose()
	return nil
}

// convert decodes a value's JSON into another type.
func convert(from, into any) error {
	text, err := json.Marshal(from)
	if err != nil {
		return err
	}
	return json.Unmarshal(text, into)
}

// EarlierServer returns the name of a server that has last reported an earlier release to this leader, or "".
// Before the first probe it asks the servers, because a rolling upgrade changes the leader.
func (m *Monitor) EarlierServer() string {
	m.mu.Lock()
	status := m.servers.status
	m.mu.Unlock()
	if status == nil {
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
		defer cancel()
		status = new(m.cfg.Cluster.Status(ctx))
	}
	for _, member := range status.Members {
		if wire.Earlier(member.Version) {
			return member.Name
		}
	}
	return ""
}
