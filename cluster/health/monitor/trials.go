package monitor

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/api/base/loop"
	"github.com/shepherd-project/shepherd/api/ingress/routetable"
	"github.com/shepherd-project/shepherd/api/ingress/trial"
	"github.com/shepherd-project/shepherd/cluster/health/findings"
)

const (
	// trialPeriod is the least time between two equal requests to a proxy. The controller asks every 250 ms.
	trialPeriod = 450 * time.Millisecond
	// trialTimeout covers the connections that a proxy makes before it responds.
	trialTimeout = 4 * time.Second
	// trialMemory is how long a report counts, and how long a silent proxy is waited for. It outlasts an agent's restart.
	trialMemory = 10 * time.Second
	// maxTrialChecks limits the sites whose probes go to the pods of one trial.
	maxTrialChecks = 3
)

// trials has what the proxies report about rollouts. It has no loop: a request of the controller starts each round.
type trials struct {
	mu      sync.Mutex // guards what follows
	sites   []findings.Site
	watched map[string]*watchedRollout // by trial.Watch.ID
}

type watchedRollout struct {
	revision int64
	share    float64
	asked    time.Time
	proxies  map[string]*watchingProxy // by node
}

// watchingProxy is one node's part in a rollout.
type watchingProxy struct {
	inFlight bool
	sent     []byte // the last watch, without its checks
	sentAt   time.Time
	// heard is the time of its last response, or else of the first request.
	heard     time.Time
	responded bool
	report    trial.Report
}

func (t *trials) setSites(sites []findings.Site) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.sites = sites
}

// Watch sends a watch to the proxies that are due, and does not wait for them. Evidence has their responses.
func (m *Monitor) Watch(ctx context.Context, w trial.Watch) error {
	text, err := json.Marshal(w)
	if err != nil {
		return err
	}
	nodes := m.allProxyNodes()
	t := &m.trials
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.rolloutLocked(w)
	maps.DeleteFunc(r.proxies, func(node string, _ *watchingProxy) bool { return !slices.Contains(nodes, node) })
	checks := t.checksLocked(w)
	for _, node := range slices.Sorted(slices.Values(nodes)) {
		p := r.proxies[node]
		if p == nil {
			p = &watchingProxy{heard: time.Now()}
			r.proxies[node] = p
		}
		own := w
		if p.report.Routed && time.Since(p.heard) < trialTimeout { // one proxy probes for all
			own.Checks, checks = checks, nil
		}
		if p.inFlight || (bytes.Equal(p.sent, text) && time.Since(p.sentAt) < trialPeriod) {
			continue
		}
		p.inFlight = true
		p.sent, p.sentAt = text, time.Now()
		loop.Go(ctx, func() { m.askProxy(ctx, node, p, own) })
	}
	return nil
}

func (t *trials) rolloutLocked(w trial.Watch) *watchedRollout {
	r := t.watched[w.ID]
	if r == nil || r.revision != w.Revision {
		r = &watchedRollout{revision: w.Revision, proxies: map[string]*watchingProxy{}}
	}
	r.share, r.asked = w.Share, time.Now()
	if t.watched == nil {
		t.watched = map[string]*watchedRollout{}
	}
	t.watched[w.ID] = r
	return r
}

// checksLocked returns the probes of the sites before a trial's pods, as far as they request a page.
func (t *trials) checksLocked(w trial.Watch) (checks []routetable.Check) {
	if !w.OnTrial {
		return nil
	}
	requested := []routetable.Front{routetable.FrontOpen, routetable.FrontNamed, routetable.FrontNearGuard}
	isWatched := func(service string) bool { return slices.Contains(w.Services, service) }
	for _, s := range t.sites {
		leadsThere := s.Namespace == w.Namespace && slices.ContainsFunc(s.Services, isWatched)
		if leadsThere && s.URL != "" && slices.Contains(requested, s.Front) && len(checks) < maxTrialChecks {
			checks = append(checks, routetable.Check{Route: s.RouteHost().Route, URL: s.URL, Named: s.Named})
		}
	}
	return checks
}

func (m *Monitor) askProxy(ctx context.Context, node string, p *watchingProxy, w trial.Watch) {
	ctx, cancel := context.WithTimeout(ctx, trialTimeout)
	defer cancel()
	var report trial.Report
	err := m.sendToNode(ctx, node, http.MethodPost, trial.Path, w, &report)
	report.DropInvalid()
	m.trials.mu.Lock()
	defer m.trials.mu.Unlock()
	p.inFlight = false
	if err != nil && !errors.Is(err, findings.ErrOlder) { // an earlier version has no evidence, now or later
		m.cfg.Logger.Debug("a node has sent no report on a rollout", "node", node, "error", err)
		return
	}
	p.report, p.responded, p.heard = report, true, time.Now()
}

// Evidence returns what is known of the rollouts that were watched lately, by trial.Watch.ID.
func (m *Monitor) Evidence() map[string]trial.Evidence {
	t := &m.trials
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.watched, func(_ string, r *watchedRollout) bool { return time.Since(r.asked) >= trialMemory/2 })
	all := make(map[string]trial.Evidence, len(t.watched))
	for id, r := range t.watched {
		all[id] = r.evidence()
	}
	return all
}

func (r *watchedRollout) evidence() trial.Evidence {
	var reports []trial.Report
	awaited := false
	for _, node := range slices.Sorted(maps.Keys(r.proxies)) {
		switch p := r.proxies[node]; {
		case time.Since(p.heard) >= trialMemory:
		case p.responded:
			reports = append(reports, p.report)
			awaited = awaited || time.Since(p.heard) >= trialTimeout
		default:
			awaited = true
		}
	}
	sum := trial.Merge(r.share, reports)
	return trial.Evidence{Revision: r.revision, Awaited: awaited && !sum.Routed, Incomplete: awaited, Report: sum}
}
