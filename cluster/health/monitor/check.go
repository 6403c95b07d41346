package monitor

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/ingress"
	"github.com/shepherd-project/shepherd/api/ingress/routetable"
	"github.com/shepherd-project/shepherd/api/ingress/siteprobe"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/health/findings"
)

// maxCheckers limits the nodes that are asked for one check.
const maxCheckers = 3

// checkInterval limits how often users can have a guarded backend tried. A drill asks a little less often.
const checkInterval = 90 * time.Millisecond

// checkers are the nodes to ask for a check. Followers need them too, so they come from the store.
type checkers struct {
	mu    sync.Mutex // guards what follows
	nodes []string
	read  time.Time
	best  string // has responded last
	// recent are the users' checks that have begun within checkInterval.
	recent map[routetable.Check]func() (routetable.CheckResult, error)
}

// proxyNodes returns the healthy nodes whose proxy has ports, sorted.
func proxyNodes(nodes []*corev1.Node) (names []string) {
	for _, node := range nodes {
		evidence := ingress.EvidenceOf(node)
		for port := range evidence {
			if evidence.Accepts(port) && wire.HealthOf(node) == wire.NodeHealthy {
				names = append(names, node.Name)
				break
			}
		}
	}
	slices.Sort(names)
	return names
}

func (m *Monitor) checkerNodes() []string {
	nodes := m.allProxyNodes()
	return nodes[:min(len(nodes), maxCheckers)]
}

// allProxyNodes begins with the node that has responded last.
func (m *Monitor) allProxyNodes() []string {
	c := &m.checkers
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.read) >= period || (len(c.nodes) == 0 && time.Since(c.read) >= time.Second) {
		c.nodes = proxyNodes(readNodes(m.cfg.Store.View()))
		c.read = time.Now()
	}
	return startingAt(c.nodes, max(slices.Index(c.nodes, c.best), 0))
}

func startingAt(list []string, at int) []string { return slices.Concat(list[at:], list[:at]) }

// CheckSite has a proxy try the backend of a site, behind its guards. Any server can do that.
func (m *Monitor) CheckSite(ctx context.Context, site routetable.RouteHost) (routetable.CheckResult, error) {
	report, err := m.Report(ctx)
	if err != nil {
		return routetable.CheckResult{}, err
	}
	for _, s := range report.Sites {
		switch {
		case s.Host != site.Host || s.RouteHost() != site:
		case s.URL == "":
			return routetable.CheckResult{}, fmt.Errorf("%w: the built-in proxy does not serve this site, or its probes are turned off",
				siteprobe.ErrNoCheck)
		default:
			return m.sharedCheck(ctx, routetable.Check{Route: site.Route, URL: s.URL, Named: s.Named})()
		}
	}
	return routetable.CheckResult{}, errors.New("the built-in proxy does not serve this site")
}

// sharedCheck returns a function that waits for a check, which others may have begun. askTimeout ends it.
func (m *Monitor) sharedCheck(ctx context.Context, check routetable.Check) func() (routetable.CheckResult, error) {
	c := &m.checkers
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.recent == nil {
		c.recent = map[routetable.Check]func() (routetable.CheckResult, error){}
	}
	if c.recent[check] == nil {
		ctx := context.WithoutCancel(ctx)
		c.recent[check] = sync.OnceValues(func() (routetable.CheckResult, error) { return m.check(ctx, check) })
		time.AfterFunc(checkInterval, func() {
			c.mu.Lock()
			defer c.mu.Unlock()
			delete(c.recent, check)
		})
	}
	return c.recent[check]
}

func (m *Monitor) check(ctx context.Context, c routetable.Check) (routetable.CheckResult, error) {
	nodes := m.checkerNodes()
	if len(nodes) == 0 {
		return routetable.CheckResult{}, errors.New("no healthy node runs the proxy")
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	encoded, err := json.Marshal(c)
	if err != nil {
		return routetable.CheckResult{}, err
	}
	uri := routetable.PathBackendCheck + "?" + url.Values{"check": {string(encoded)}}.Encode()
	return siteprobe.First(nodes, func(node string) (result routetable.CheckResult, err error) {
		err = m.askNode(ctx, node, uri, &result)
		if errors.Is(err, findings.ErrOlder) {
			return result, fmt.Errorf("%w: the agent of an ingress node has an earlier version", siteprobe.ErrNoCheck)
		} else if err != nil {
			return result, fmt.Errorf("ask an ingress node: %w", err)
		}
		m.checkers.mu.Lock()
		defer m.checkers.mu.Unlock()
		m.checkers.best = node
		return result, nil
	})
}
