package monitor

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/shepherd-project/shepherd/api/findings"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/loop"
)

const (
	// sitePeriod is the time between the requests to a site that works. One that fails is asked each period.
	sitePeriod = 30 * time.Second
	// A round asks this many sites that are known to work, and as many that are known to fail. So many sites
	// lengthen the time between requests, and not the load.
	sitesPerRound = 10
	parallelSites = 16
	siteTimeout   = 5 * time.Second
	retryDelay    = 500 * time.Millisecond
)

// siteProbe is guarded by Monitor.mu.
type siteProbe struct {
	url       string
	addresses []string
	probed    time.Time
	result    findings.Probe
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
				own[in.IP] = in.IP != ""
			}
		}
	}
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
		}
		p.addresses, next[site.URL] = addresses, p
	}
	m.sites = next
}

// dueSites returns copies of those that are new, and of those that have waited longest.
func (m *Monitor) dueSites(onlyFailing bool) (due []siteProbe) {
	m.mu.Lock()
	defer m.mu.Unlock()
	var working, failing []siteProbe
	for _, p := range m.sites {
		switch {
		case !p.probed.IsZero() && p.result.Failed():
			failing = append(failing, *p)
		case onlyFailing:
		case p.probed.IsZero():
			due = append(due, *p)
		case time.Since(p.probed) >= sitePeriod:
			working = append(working, *p)
		}
	}
	for _, list := range [][]siteProbe{working, failing} {
		slices.SortFunc(list, func(a, b siteProbe) int { return a.probed.Compare(b.probed) })
		due = append(due, list[:min(len(list), sitesPerRound)]...)
	}
	return due
}

func (m *Monitor) probeSites(ctx context.Context, onlyFailing bool) {
	var requests errgroup.Group
	requests.SetLimit(parallelSites)
	for _, due := range m.dueSites(onlyFailing) {
		requests.Go(func() error {
			return loop.Recover(ctx, func() error {
				m.recordSite(ctx, due.url, m.probeSite(ctx, due))
				return nil
			})
		})
	}
	_ = requests.Wait() // only a panic fails, and Recover has reported it
}

func (m *Monitor) recordSite(ctx context.Context, url string, result findings.Probe) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if p := m.sites[url]; p != nil && ctx.Err() == nil {
		p.result = result
		p.probed = time.Now()
	}
}

// probeSite confirms a new failure by a second request, to another address if there is one.
func (m *Monitor) probeSite(ctx context.Context, site siteProbe) findings.Probe {
	at := max(slices.Index(site.addresses, site.result.Address), 0)
	known := !site.probed.IsZero() && site.result.Failed()
	if known {
		at++
	}
	result := m.request(ctx, site.url, site.addresses[at%len(site.addresses)])
	if result.Failed() && !known {
		select {
		case <-time.After(retryDelay):
		case <-ctx.Done():
		}
		result = m.request(ctx, site.url, site.addresses[(at+1)%len(site.addresses)])
	}
	result.Reached = site.result.Reached || result.Code != 0
	return result
}

// request follows no redirect, and reads no body.
func (m *Monitor) request(ctx context.Context, target, address string) findings.Probe {
	ctx, cancel := context.WithTimeout(ctx, siteTimeout)
	defer cancel()
	transport := &http.Transport{
		DialContext: func(ctx context.Context, network, hostPort string) (net.Conn, error) {
			_, port, _ := net.SplitHostPort(hostPort) // the transport always gives one
			return m.cfg.Dial(ctx, network, net.JoinHostPort(address, port))
		},
		// The request has no secret, and the certificate is judged from its Secret.
		TLSClientConfig:   &tls.Config{InsecureSkipVerify: true, CurvePreferences: []tls.CurveID{tls.X25519, tls.CurveP256}},
		DisableKeepAlives: true, MaxResponseHeaderBytes: 64 << 10, TLSHandshakeTimeout: siteTimeout,
	}
	defer transport.CloseIdleConnections() // ends a dial that is still in flight
	result := findings.Probe{Address: address}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, target, nil)
	var resp *http.Response
	if err == nil {
		req.Header.Set("User-Agent", "shepherd-probe")
		resp, err = transport.RoundTrip(req)
	}
	if err != nil {
		result.Error = err.Error()
		return result
	}
	defer resp.Body.Close()
	result.Code = resp.StatusCode
	return result
}
