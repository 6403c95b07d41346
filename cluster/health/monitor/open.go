package monitor

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/api/base/loop"
	"github.com/shepherd-project/shepherd/cluster/health/findings"
)

// Every server keeps the leader's open findings in memory, so that a new leader begins with them. A follower always
// has a request waiting at the leader, which responds as soon as a finding begins or ends, and otherwise after handoverWait.

// openParameter of findings.Path asks for a handover. Its value is the digest that the sender has already.
const openParameter = "open"

// handoverWait limits the age of a follower's texts of the findings. It is long, to spare an idle cluster requests.
const handoverWait = 30 * time.Second

var errNoFindings = errors.New("this server knows no leader's findings")

// handover is what a leader leaves to its successor.
type handover struct {
	Time     time.Time          `json:"time"`
	Findings []findings.Finding `json:"findings"`
	// Down has the URLs of the failing sites that a leader has reached before. So no firewall explains their silence.
	Down []string `json:"down,omitempty"`
}

// openFindings has those of the last leader's report that this server has made or got. It is safe for concurrent use.
type openFindings struct {
	mu      sync.Mutex
	report  *findings.Report // has only Time and Findings
	digest  string
	changed chan struct{} // closed when digest changes; it may be nil
}

// set reports whether a finding has begun, ended or changed its status.
func (o *openFindings) set(at time.Time, list []findings.Finding) (changed bool) {
	report := &findings.Report{Time: at, Findings: list}
	sum := fnv.New64a()
	for f := range report.All() {
		fmt.Fprintln(sum, f.Key, f.Status)
	}
	digest := fmt.Sprintf("%x", sum.Sum64())
	o.mu.Lock()
	defer o.mu.Unlock()
	changed = digest != o.digest
	o.report, o.digest = report, digest
	if changed && o.changed != nil {
		close(o.changed)
		o.changed = nil
	}
	return changed
}

// get returns a nil report if none is known.
func (o *openFindings) get() (_ *findings.Report, digest string, changed <-chan struct{}) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.changed == nil {
		o.changed = make(chan struct{})
	}
	return o.report, o.digest, o.changed
}

// handOver waits for news if the other server has the same findings already.
func (m *Monitor) handOver(ctx context.Context, known string) (*handover, error) {
	if _, digest, changed := m.open.get(); digest == known {
		select {
		case <-changed:
		case <-time.After(handoverWait):
		case <-ctx.Done():
		}
	}
	report, _, _ := m.open.get()
	if report == nil {
		return nil, errNoFindings
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return &handover{Time: report.Time, Findings: report.Findings, Down: m.downSitesLocked()}, nil
}

// downSitesLocked returns handover.Down.
func (m *Monitor) downSitesLocked() (urls []string) {
	if m.sites == nil {
		return m.downBefore
	}
	for _, url := range slices.Sorted(maps.Keys(m.sites)) {
		if result := m.sites[url].result; result.Reached && result.Failed() {
			urls = append(urls, url)
		}
	}
	return urls
}

// FollowFindings copies the leader's open findings, on every server, until ctx ends.
func (m *Monitor) FollowFindings(ctx context.Context) {
	for ctx.Err() == nil {
		next, leaderChanged := time.After(period), m.cfg.Cluster.LeadershipChanged()
		if m.copyFindings(ctx) {
			continue
		}
		select {
		case <-next:
		case <-leaderChanged:
		case <-ctx.Done():
		}
	}
}

// copyFindings reports whether it has got news. A server that has just started, and finds no leader, asks all others.
func (m *Monitor) copyFindings(ctx context.Context) (news bool) {
	known, digest, _ := m.open.get()
	leader, address := m.cfg.Cluster.Leader()
	if leader == m.cfg.Cluster.ID() {
		return false
	}
	if leader != "" {
		return m.copyFrom(ctx, address, digest)
	}
	if known != nil {
		return false
	}
	var requests sync.WaitGroup
	for _, server := range m.cfg.Cluster.Servers() {
		if server.ID != m.cfg.Cluster.ID() {
			requests.Go(func() { m.copyFrom(ctx, server.Address, digest) })
		}
	}
	requests.Wait()
	return false
}

func (m *Monitor) copyFrom(ctx context.Context, address, digest string) (news bool) {
	var h handover
	uri := findings.Path + "?" + openParameter + "=" + digest
	if err := loop.Recover(ctx, func() error { return m.askLeader(ctx, handoverWait+askTimeout, address, uri, &h) }); err != nil {
		m.cfg.Logger.Trace("the open findings are not copied", "address", address, "error", err)
		return false
	}
	m.mu.Lock()
	m.downBefore = h.Down
	m.mu.Unlock()
	return m.open.set(h.Time, h.Findings)
}
