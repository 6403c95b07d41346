package monitor

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/base/backoff"
	"github.com/shepherd-project/shepherd/api/base/loop"
	"github.com/shepherd-project/shepherd/api/ingress/routetable"
	"github.com/shepherd-project/shepherd/api/ingress/siteprobe"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/health/findings"
)

const (
	// sitePeriod is the time between the requests to a site that works. One that fails is asked each period.
	sitePeriod = 30 * time.Second
	// A round asks this many sites that are known to work, and as many that are known to fail. So many sites
	// lengthen the time between requests, and not the load.
	sitesPerRound = 10
	parallelSites = 16
	maxAddresses  = 3
	retryDelay    = 500 * time.Millisecond
	// A fresh report asks freshSites, and must be ready within the askTimeout of a follower.
	freshSites   = 50
	freshTimeout = siteprobe.Timeout + time.Second
	// After outageProbes failures in a row the whole site was down, so a success ends its visitors' errors too.
	outageProbes = 2
)

// siteProbe is guarded by Monitor.mu.
type siteProbe struct {
	url, route string
	front      routetable.Front
	named      routetable.NamedPath
	addresses  []string
	doubted    bool // it has an endpoint on a lost node, so its last success may be outdated
	paused     bool // it cannot work, and is not probed
	probed     time.Time
	result     findings.Probe
	failures   int // in a row
	goodSince  time.Time
	// worked is the time of the last success, and failingSince that of the first failure after it.
	worked, failingSince time.Time
}

// aim sets the sites to probe. A tenant may write the status of an Ingress, so requests go only to
// the addresses of nodes and to the proxy's VIP.
func (m *Monitor) aim(sites []findings.Site, s *findings.State) {
	own := map[string]bool{}
	for _, node := range s.Nodes {
		for _, a := range wire.AddressesOf(node) {
			own[a.Address] = net.ParseIP(a.Address) != nil
		}
	}
	for _, service := range s.Services {
		if service.Namespace == wire.IngressNamespace && service.Name == wire.IngressService {
			for _, in := range service.Status.LoadBalancer.Ingress {
				isOriginals := s.Rehearsal && !own[in.IP]
				own[in.IP] = in.IP != "" && !isOriginals
			}
		}
	}
	lost := servicesOnLostNodes(s)
	m.mu.Lock()
	defer m.mu.Unlock()
	next := map[string]*siteProbe{}
	for _, site := range sites {
		addresses := slices.DeleteFunc(slices.Clone(site.Addresses), func(a string) bool { return !own[a] })
		if site.URL == "" || len(addresses) == 0 {
			continue
		}
		p := m.sites[site.URL]
		if p == nil {
			p = &siteProbe{url: site.URL}
			if slices.Contains(m.downBefore, site.URL) { // the last leader is the first witness
				p.failures, p.result.Reached = 1, true
			}
		}
		if site.NoEndpoints { // only its last success is kept, which dates the next errors
			*p = siteProbe{url: p.url, worked: p.worked}
		}
		p.paused = site.NoEndpoints
		p.route = site.RouteHost().Route
		p.front, p.named = site.Front, site.Named
		doubted := slices.ContainsFunc(site.Services, func(name string) bool { return lost[site.Namespace+"/"+name] })
		if doubted && !p.doubted && works(p.result) {
			p.probed = time.Time{} // the site is unknown until the next response
		}
		p.doubted = doubted
		p.addresses, next[site.URL] = addresses, p
	}
	m.sites, m.downBefore = next, nil
	m.traffic.keep(sites, proxyNodes(s.Nodes))
	m.trials.setSites(sites)
}

// awaitsSitesLocked reports whether no report has named the sites yet, or one of them is still to be probed.
func (m *Monitor) awaitsSitesLocked() bool {
	for _, p := range m.sites {
		if !p.paused && p.probed.IsZero() {
			return true
		}
	}
	return m.sites == nil
}

// servicesOnLostNodes returns the Services, as NAMESPACE/NAME, that have a ready endpoint on an unreachable node.
// A Service keeps such endpoints if it has no others.
func servicesOnLostNodes(s *findings.State) map[string]bool {
	lost := map[string]bool{}
	for _, node := range s.Nodes {
		if wire.VerdictOf(node) != wire.Reachable {
			lost[node.Name] = true
		}
	}
	if len(lost) == 0 {
		return nil
	}
	services := map[string]bool{}
	for _, slice := range s.EndpointSlices {
		for _, e := range slice.Endpoints {
			if lost[ptr.Deref(e.NodeName, "")] && ptr.Deref(e.Conditions.Ready, true) {
				services[slice.Namespace+"/"+slice.Labels[discoveryv1.LabelServiceName]] = true
			}
		}
	}
	return services
}

// dueSites returns copies of those that are new, and of those that have waited longest. A site that works
// is due after maxAge, unless it is doubted.
func (m *Monitor) dueSites(maxAge time.Duration, most int) (due []siteProbe) {
	m.mu.Lock()
	defer m.mu.Unlock()
	var working, failing []siteProbe
	for _, p := range m.sites {
		switch {
		case p.paused:
		case p.probed.IsZero():
			due = append(due, *p)
		case !works(p.result), p.doubted:
			failing = append(failing, *p)
		case time.Since(p.probed) >= maxAge:
			working = append(working, *p)
		}
	}
	for _, list := range [][]siteProbe{failing, working} {
		slices.SortFunc(list, func(a, b siteProbe) int { return a.probed.Compare(b.probed) })
		due = append(due, list[:min(len(list), most)]...)
	}
	return due
}

func works(p findings.Probe) bool { return !p.Failed() && !p.Unverified }

// probeSites also asks the sites that have worked lately, if somebody waits for a fresh report.
func (m *Monitor) probeSites(ctx context.Context, fresh bool) {
	maxAge, most := sitePeriod, sitesPerRound
	if fresh {
		maxAge, most = reuse, freshSites
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, freshTimeout)
		defer cancel()
	}
	inParallel(ctx, m.dueSites(maxAge, most), func(due siteProbe) {
		if result, ok := m.probeSite(ctx, due); ok {
			m.recordSite(due.url, result)
		}
	})
}

func inParallel[T any](ctx context.Context, items []T, do func(T)) {
	var requests errgroup.Group
	requests.SetLimit(parallelSites)
	for _, item := range items {
		requests.Go(func() error {
			return loop.Recover(ctx, func() error {
				do(item)
				return nil
			})
		})
	}
	_ = requests.Wait() // only a panic fails, and Recover has reported it
}

func (m *Monitor) recordSite(url string, result findings.Probe) {
	m.mu.Lock()
	defer m.mu.Unlock()
	p := m.sites[url]
	if p == nil || p.paused {
		return
	}
	switch {
	case !works(result):
		p.failures++
	case p.failures >= outageProbes:
		p.goodSince = time.Now()
	}
	if works(result) {
		p.failures = 0
		p.worked, p.failingSince = time.Now(), time.Time{}
	} else if p.failingSince.IsZero() {
		p.failingSince = time.Now()
	}
	p.result = result
	p.probed = time.Now()
}

func (p *siteProbe) evidence() findings.Probe {
	result := p.result
	if !p.goodSince.IsZero() {
		result.GoodFor = time.Since(p.goodSince)
	}
	if !p.worked.IsZero() && !p.failingSince.IsZero() {
		result.Onset = routetable.Onset{Began: time.Since(p.failingSince), Worked: time.Since(p.worked)}
	}
	return result
}

// probeSite confirms a new failure by a second request, to another address if there is one. It reports false
// if it has learned nothing in time.
func (m *Monitor) probeSite(ctx context.Context, site siteProbe) (_ findings.Probe, ok bool) {
	at := max(slices.Index(site.addresses, site.result.Address), 0)
	known := site.failures > 0 || site.doubted // a lost node is the second witness
	if known {
		at++
	}
	result := m.request(ctx, site, at)
	if hasEnded(ctx) {
		return result, false
	}
	if !works(result) && !known {
		first := result
		if backoff.Sleep(ctx, retryDelay) {
			result = m.request(ctx, site, at+1)
		}
		if hasEnded(ctx) { // the last success is no evidence any more
			result = first
			result.Unverified, result.Unconfirmed = true, first.Failed()
		}
	}
	result.Reached = result.Reached || site.result.Reached
	return result, true
}

// hasEnded also reads the deadline, which a dial may notice before the context does.
func hasEnded(ctx context.Context) bool {
	deadline, limited := ctx.Deadline()
	return ctx.Err() != nil || (limited && time.Until(deadline) <= 0)
}

// request begins with the address at an index.
func (m *Monitor) request(ctx context.Context, site siteProbe, at int) findings.Probe {
	addresses := startingAt(site.addresses, at%len(site.addresses))
	got := siteprobe.Get(ctx, siteprobe.Request{
		URL: site.url, Front: site.front, UserAgent: "shepherd-probe",
		Addresses: addresses[:min(len(addresses), maxAddresses)], Dial: m.cfg.Dial,
		// The request has no secret, and the certificate is judged from its Secret.
		TLS: &tls.Config{InsecureSkipVerify: true, CurvePreferences: []tls.CurveID{tls.X25519, tls.CurveP256}},
		Check: func(ctx context.Context) (routetable.CheckResult, error) {
			return m.check(ctx, routetable.Check{Route: site.route, URL: site.url, Named: site.named})
		},
	})
	result := findings.Probe{
		Address: cmp.Or(got.Peer, addresses[0]), Reached: got.Peer != "", Code: got.Status, Checked: got.Checked,
		Misrouted:    errors.Is(got.Err, siteprobe.ErrNoRoute) || errors.Is(got.Err, siteprobe.ErrRedirectLoop),
		NoConnection: got.Peer == "",
		Unverified:   errors.Is(got.Err, siteprobe.ErrNoEvidence),
	}
	if got.Status == 0 || result.Unverified || result.Misrouted {
		result.Error = fmt.Sprint(got.Err)
	}
	return result
}
