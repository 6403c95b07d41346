// Package monitor runs findings.Judge on the leader, and gives its report to every server.
//
// The loop only reads the store and the latest results of the probes, which run beside it (probes.go,
// sites.go, traffic.go). So a dead peer or a slow site delays no report. Nothing here writes to the cluster.
// A new leader begins with the open findings of the last one (open.go).
//
// The probes have these periods:
//
//   - A site is requested every 30 s, or every 5 s while it fails or has its last pods on an unreachable node. A fresh
//     report, as for doctor, requests up to 50 working sites again, and reads the proxies' counts. If it has no time
//     to confirm a new failure by a second request, that site is unknown.
//   - A busy proxy is read every 5 s, and an idle one every 15 s. A proxy reports about 3,000 paths at most, the
//     failing and the busiest first. It forgets a pod's errors after a day without one, or after an hour if the pod
//     had fewer than 10.
//   - Each proxy is asked about twice a second while a rollout waits for its evidence (trials.go).
//   - A webhook gets a TLS handshake every 30 s, or every 5 s after a failure.
//   - An agent is asked every 15 s for the usage of its disks, its local volumes and its mounted claims.
package monitor

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/shepherd-project/shepherd/api/base/loop"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cluster/health/findings"
	"github.com/shepherd-project/shepherd/cluster/health/monitor/internal/journal"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	period = 5 * time.Second
	// reuse is how long a report serves further requests.
	reuse = 2 * time.Second
	// idleTimeout is how long a server keeps the decoded objects after its last report.
	idleTimeout = time.Minute
	// firstProbesTimeout limits how long slow probes keep a new leader's reports from the subscribers.
	firstProbesTimeout = 15 * time.Second
	// askTimeout limits a request to another server.
	askTimeout  = 10 * time.Second
	maxResponse = 64 << 20
	// maxNodeResponse is small, because many nodes are asked at once, and one may be hostile.
	maxNodeResponse = 1 << 20
)

// Cluster is this server's part in the cluster. consensus.Node is one.
type Cluster interface {
	ID() string
	Name() string
	Now() time.Time
	Leader() (id, address string)
	Leadership() (term uint64, leading bool)
	LeadershipChanged() <-chan struct{}
	Servers() []wire.Server
	Status(context.Context) wire.ClusterStatus
	Ages(context.Context) (map[string]time.Duration, error)
	LinkTransport() http.RoundTripper
}

// Config is what a Monitor needs of its server. The functions must be safe for concurrent use.
type Config struct {
	Cluster Cluster
	Store   *fsm.Store
	// Diagnose describes this server, without measurements that cost much.
	Diagnose func() wire.ServerDiagnosis
	// Backups returns a *backup.Report.
	Backups func(context.Context) any
	// Inputs complete the state. They must not block.
	Inputs []func(*findings.State)
	// DialNode opens a stream to a node's agent.
	DialNode func(ctx context.Context, node string) (net.Conn, error)
	// UnlessAbsent returns a context with which DialNode waits only for a connected agent. It may be nil.
	UnlessAbsent func(context.Context) context.Context
	// DialWebhook connects as admission does.
	DialWebhook func(ctx context.Context, address string) (net.Conn, error)
	// Dial connects to sites. It may be nil.
	Dial       func(ctx context.Context, network, address string) (net.Conn, error)
	Logger     hclog.Logger
	Registerer prometheus.Registerer
}

// Monitor is safe for concurrent use.
type Monitor struct {
	cfg     Config
	metrics *metrics
	runner  *loop.Runner
	kick    chan struct{}
	journal *journal.Journal

	checkers checkers
	trials   trials
	open     openFindings
	// dropCache makes the next report begin with an empty cache, whoever asks for that report.
	dropCache atomic.Bool

	mu          sync.Mutex // guards what follows
	usage       map[string]nodeUsage
	subscribers []chan *findings.Report
	servers     serverEvidence
	sites       map[string]*siteProbe // by URL
	traffic     trafficCounts
	webhooks    map[string]error // as State.WebhookErrors; it is replaced, never changed
	// probed are the sources that have had a round in this term. Those in heard have given all their first results.
	probed, heard findings.Sources
	downBefore    []string // handover.Down of the last leader

	judging chan struct{} // a lock that can be given up; it guards what follows
	objects objects
	cache   findings.Cache
	last    *findings.Report
	begun   time.Time   // of the last report
	idle    *time.Timer // calls forgetIfIdle
	// outdated is closed when the leader has changed since the last report was begun.
	outdated <-chan struct{}
}

// New starts nothing.
func New(cfg Config) (*Monitor, error) {
	if cfg.Dial == nil {
		cfg.Dial = new(net.Dialer).DialContext
	}
	runner, err := loop.NewRunner(cfg.Logger, cfg.Registerer)
	if err != nil {
		return nil, err
	}
	metrics, err := newMetrics(cfg.Registerer)
	return &Monitor{
		cfg: cfg, metrics: metrics, runner: runner, journal: journal.New(cfg.Store, cfg.Logger),
		kick: make(chan struct{}, 1), judging: make(chan struct{}, 1),
	}, err
}

// Subscribe returns a channel with the leader's newest report. A report comes only after the first round of
// probes in its term. A finding that it lacks has ended, unless Report.Unchecked says otherwise.
func (m *Monitor) Subscribe() <-chan *findings.Report {
	m.mu.Lock()
	defer m.mu.Unlock()
	reports := make(chan *findings.Report, 1)
	m.subscribers = append(m.subscribers, reports)
	return reports
}

// publish replaces what a subscriber has not taken yet. A nil report only takes that back.
func (m *Monitor) publish(r *findings.Report) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, reports := range m.subscribers {
		select {
		case <-reports:
		default:
		}
		if r != nil {
			reports <- r
		}
	}
}

// forgetIfIdle frees what a follower has decoded for a request.
func (m *Monitor) forgetIfIdle() {
	select {
	case m.judging <- struct{}{}:
		if time.Since(m.begun) >= idleTimeout {
			m.objects, m.last = objects{}, nil
			m.cache = findings.Cache{}
		}
		<-m.judging
	default:
	}
}

type producer func(context.Context) (*findings.Report, error)

// cached returns a report that was begun at since or later, under the present leader. Only one is made at a time.
func (m *Monitor) cached(ctx context.Context, since time.Time, produce producer) (*findings.Report, error) {
	select {
	case m.judging <- struct{}{}:
		defer func() { <-m.judging }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if m.last != nil && m.begun.After(since) && !isClosed(m.outdated) {
		return m.last, nil
	}
	begun, outdated := time.Now(), m.cfg.Cluster.LeadershipChanged()
	r, err := produce(ctx)
	if m.idle != nil {
		m.idle.Stop()
	}
	m.idle = time.AfterFunc(idleTimeout, m.forgetIfIdle)
	if err != nil {
		return nil, err
	}
	m.last, m.begun, m.outdated = r, begun, outdated
	if r.FromLeader {
		m.open.set(r.Time, r.Findings)
	}
	return r, nil
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// judge needs the lock judging. Requests call it too, so it recovers a panic by itself.
func (m *Monitor) judge(ctx context.Context) (r *findings.Report, err error) {
	begun := time.Now()
	err = loop.Recover(hclog.WithContext(ctx, m.cfg.Logger), func() error {
		r = m.judgeState()
		return nil
	})
	m.metrics.seconds.Add(time.Since(begun).Seconds())
	if err != nil {
		return nil, fmt.Errorf("judge the cluster: %w", err)
	}
	return r, nil
}

func (m *Monitor) judgeState() *findings.Report {
	if m.dropCache.Swap(false) {
		m.cache = findings.Cache{}
	}
	s := &findings.State{Now: m.cfg.Cluster.Now(), Previous: m.last}
	s.Open, _, _ = m.open.get()
	if s.Open != nil && (m.last == nil || s.Open.Time.After(m.last.Time)) {
		s.Previous = s.Open
	}
	m.objects.read(m.cfg.Store.View(), s)
	s.Journal = m.journal.Snapshot()
	m.readProbes(s)
	for _, input := range m.cfg.Inputs {
		input(s)
	}
	r := m.cache.Judge(s)
	r.Server = m.cfg.Cluster.Name()
	if _, r.FromLeader = m.cfg.Cluster.Leadership(); r.FromLeader {
		m.aim(r.Sites, s)
	}
	return r
}

// Report returns the leader's report. If there is none to be had, this server judges its own state.
func (m *Monitor) Report(ctx context.Context) (*findings.Report, error) { return m.report(ctx, false) }

// Fresh is Report, but shows all that was committed before the call, and asks the sites and the proxies again.
// A new leader also makes the probes that it has not made yet.
func (m *Monitor) Fresh(ctx context.Context) (*findings.Report, error) { return m.report(ctx, true) }

func (m *Monitor) report(ctx context.Context, fresh bool) (*findings.Report, error) {
	if _, leading := m.cfg.Cluster.Leadership(); leading {
		return m.asLeader(ctx, fresh)
	}
	since := time.Now()
	if !fresh {
		since = since.Add(-reuse)
	}
	return m.cached(ctx, since, func(ctx context.Context) (*findings.Report, error) {
		if id, address := m.cfg.Cluster.Leader(); id != "" && id != m.cfg.Cluster.ID() {
			r := &findings.Report{}
			err := m.askLeader(ctx, askTimeout, address, fmt.Sprintf("%s?fresh=%t", findings.Path, fresh), r)
			if err == nil {
				return r, nil
			}
			m.cfg.Logger.Debug("the leader has sent no findings", "error", err)
		}
		m.probeMembers(ctx)
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		return m.judge(ctx)
	})
}

func (m *Monitor) asLeader(ctx context.Context, fresh bool) (*findings.Report, error) {
	if !fresh {
		return m.cached(ctx, time.Now().Add(-reuse), m.judge)
	}
	if m.cfg.UnlessAbsent != nil { // somebody waits for this report
		ctx = m.cfg.UnlessAbsent(ctx)
	}
	awaited := m.awaited()
	if awaited&findings.FromSites != 0 { // a report names the sites to probe
		if _, err := m.cached(ctx, time.Now().Add(-reuse), m.judge); err != nil {
			return nil, err
		}
	}
	limited, cancel := context.WithTimeout(ctx, freshTimeout)
	defer cancel()
	var probes sync.WaitGroup
	begin := func(probe func()) {
		probes.Add(1)
		loop.Go(ctx, func() {
			defer probes.Done()
			probe()
		})
	}
	begin(func() { m.probeMembers(ctx) })
	begin(func() { m.probeWebhooks(limited) })
	if awaited&findings.FromServers != 0 {
		begin(func() { m.probeServers(limited) })
	}
	if awaited&findings.FromAgents != 0 {
		begin(func() { m.probeUsage(limited) })
	}
	m.probeSites(ctx, true)
	m.refreshTraffic(ctx) // it has the errors of those probes too
	probes.Wait()
	m.dropCache.Store(true) // the forecast of a large cluster may be out of date
	return m.cached(ctx, time.Now(), m.judge)
}

// ServeLink serves findings.Path and wire.PathDiagnosis to the other servers.
func (m *Monitor) ServeLink(r *http.Request) (any, error) {
	if r.URL.Path == wire.PathDiagnosis {
		return m.cfg.Diagnose(), nil
	}
	query := r.URL.Query()
	if query.Has(openParameter) {
		return m.handOver(r.Context(), query.Get(openParameter))
	}
	if _, leading := m.cfg.Cluster.Leadership(); !leading {
		return nil, errors.New("this server does not lead")
	}
	return m.asLeader(r.Context(), query.Get("fresh") == "true")
}

// askLeader does not wait for a leader that has been replaced.
func (m *Monitor) askLeader(ctx context.Context, timeout time.Duration, address, uri string, into any) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	changed := m.cfg.Cluster.LeadershipChanged()
	go func() {
		select {
		case <-changed:
			cancel()
		case <-ctx.Done():
		}
	}()
	return call(ctx, m.cfg.Cluster.LinkTransport(), rpc.Request{URL: "http://" + address + uri, Limit: maxResponse}, into)
}

func (m *Monitor) ask(ctx context.Context, address, uri string, into any) error {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	return call(ctx, m.cfg.Cluster.LinkTransport(), rpc.Request{URL: "http://" + address + uri, Limit: maxResponse}, into)
}

// askNode sends a request to a node's agent. It waits for an agent that is not connected.
func (m *Monitor) askNode(ctx context.Context, node, uri string, into any) error {
	return m.sendToNode(ctx, node, http.MethodGet, uri, nil, into)
}

func (m *Monitor) sendToNode(ctx context.Context, node, method, uri string, body, into any) error {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	dial := func(context.Context, string, string) (net.Conn, error) { return m.cfg.DialNode(ctx, node) }
	transport := &http.Transport{DialContext: dial, DisableKeepAlives: true, DisableCompression: true}
	return call(ctx, transport, rpc.Request{Method: method, URL: "http://" + node + uri, Body: body, Limit: maxNodeResponse}, into)
}

// call returns findings.ErrOlder if the peer lacks the route.
func call(ctx context.Context, transport http.RoundTripper, req rpc.Request, into any) error {
	err := rpc.CallInto(ctx, transport.RoundTrip, req, into)
	if rpc.ResponseStatus(err) == http.StatusNotFound {
		return findings.ErrOlder
	}
	return err
}
