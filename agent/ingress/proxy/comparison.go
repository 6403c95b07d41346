package proxy

import (
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/api/ingress/trial"
)

const (
	// watchLife is how long a comparison goes on without word from the leader. It outlasts an election.
	watchLife = 30 * time.Second
	// maxOldDials limits the old pods of a backend that are tried, until one accepts a connection.
	maxOldDials = 3
	// maxMisses is how many connections in a row a pod on trial may miss, before it no longer counts as accepting.
	maxMisses = 3
)

// comparisons are the rollouts that the leader watches, by trial.Watch.ID. It is safe for concurrent use.
type comparisons struct {
	mu  sync.Mutex // is taken before comparison.mu
	all map[string]*comparison
}

// comparison is the state of one trial.Watch. It is safe for concurrent use.
type comparison struct {
	expiry *time.Timer

	mu       sync.Mutex // guards what follows
	watch    trial.Watch
	pairings map[*backend]*pairing
	// routed are the backends at which an old pod has accepted a connection.
	routed map[*backend]bool
	ports  map[netip.AddrPort]*newPort
	// since is when the latest new pod began to accept.
	since time.Time
	tally *trial.Tally
}

// newPort is what connections have shown of a new pod's port.
type newPort struct {
	accepts bool
	misses  int
}

func (c *comparison) acceptsLocked(e *endpoint) bool {
	port := c.ports[e.addrPort]
	return port != nil && port.accepts
}

// pairing has the endpoints of both revisions at one backend. It is immutable, and each of them points to it.
type pairing struct {
	comparison *comparison
	backend    *backend
	new, old   []*endpoint
}

// watch starts or continues a comparison, and returns what it has found.
func (s *Server) watch(w *trial.Watch) *trial.Report {
	c := s.comparisons.renew(w, s)
	c.connect()
	report := c.report()
	if len(report.Accepting) > 0 && w.Share > 0 {
		for _, check := range slices.Repeat(w.Checks, c.probes()) {
			go s.checkRevision(&check, &pin{comparison: c, isNew: true})
			go s.checkRevision(&check, &pin{comparison: c})
		}
	}
	return report
}

func (c *comparison) probes() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.tally.Probes()
}

func (cs *comparisons) renew(w *trial.Watch, s *Server) *comparison {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	c := cs.all[w.ID]
	if c == nil || !c.expiry.Stop() {
		c = &comparison{}
		c.expiry = time.AfterFunc(watchLife, func() { cs.forget(w.ID, c) })
	}
	c.expiry.Reset(watchLife)
	if cs.all == nil {
		cs.all = map[string]*comparison{}
	}
	cs.all[w.ID] = c
	c.update(w)
	c.pair(s.routes.Load())
	return c
}

func (cs *comparisons) forget(id string, c *comparison) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.all[id] == c {
		delete(cs.all, id)
	}
	c.pair(&routes{})
}

// follow takes a new table, so that a new pod gets no more than its share before the next watch.
func (cs *comparisons) follow(r *routes) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for _, c := range cs.all {
		c.pair(r)
	}
}

func (c *comparison) update(w *trial.Watch) {
	c.mu.Lock()
	defer c.mu.Unlock()
	// The errors of a pod that has left, as on a lost node, say nothing about its successor.
	hasLeft := func(ip netip.Addr) bool { return !slices.Contains(w.New, ip) }
	restarts := c.tally == nil || w.Revision != c.watch.Revision || slices.ContainsFunc(c.watch.New, hasLeft)
	if restarts {
		c.routed = map[*backend]bool{}
		c.ports = map[netip.AddrPort]*newPort{}
	}
	if restarts || w.Share != c.watch.Share {
		if !restarts && c.tally.Suspects() { // the new counts need their time too
			c.since = time.Now()
		}
		c.tally = &trial.Tally{}
	}
	c.watch = *w
}

// pair finds the watched pods among the endpoints of a table.
func (c *comparison) pair(r *routes) {
	c.mu.Lock()
	defer c.mu.Unlock()
	previous := c.pairings
	c.pairings = map[*backend]*pairing{}
	for key, b := range r.backends.All() {
		service, _, _ := strings.Cut(key, ":")
		namespace, name, _ := strings.Cut(service, "/")
		if namespace != c.watch.Namespace || !slices.Contains(c.watch.Services, name) {
			continue
		}
		p := &pairing{comparison: c, backend: b}
		for _, e := range b.set.Load().usable {
			if slices.Contains(c.watch.Old, e.addrPort.Addr()) {
				p.old = append(p.old, e)
			} else if slices.Contains(c.watch.New, e.addrPort.Addr()) {
				p.new = append(p.new, e)
			}
		}
		c.pairings[b] = p
		for _, e := range slices.Concat(p.new, p.old) {
			e.pairing.Store(p)
		}
	}
	for _, p := range previous {
		for _, e := range slices.Concat(p.new, p.old) {
			e.pairing.CompareAndSwap(p, nil)
		}
	}
}

// connect tries the pods that have not accepted a connection yet, and waits for the results.
// It keeps trying a pod on trial, which would otherwise pass by refusing its requests.
func (c *comparison) connect() {
	var dials sync.WaitGroup
	defer dials.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	routed := c.routed // update may replace it meanwhile
	for b, p := range c.pairings {
		if !routed[b] {
			for _, e := range p.old[:min(len(p.old), maxOldDials)] {
				dials.Go(func() { c.connectToOld(e, b, routed) })
			}
		}
		for _, e := range p.new {
			if c.ports[e.addrPort] == nil {
				c.ports[e.addrPort] = &newPort{}
			}
			if port := c.ports[e.addrPort]; !port.accepts || c.watch.OnTrial {
				dials.Go(func() { c.connectToNew(e, port) })
			}
		}
	}
}

func (c *comparison) connectToOld(e *endpoint, b *backend, routed map[*backend]bool) {
	conn, err := net.DialTimeout("tcp", e.address, probeTimeout)
	if err != nil {
		return
	}
	_ = conn.Close() // nothing was written
	c.mu.Lock()
	defer c.mu.Unlock()
	routed[b] = true
}

// connectToNew also waits for the pod's process. Some servers listen long before their workers have started.
func (c *comparison) connectToNew(e *endpoint, port *newPort) {
	conn, err := net.DialTimeout("tcp", e.address, probeTimeout)
	accepted := err == nil && reacts(conn.(*net.TCPConn), reactionTimeout)
	c.mu.Lock()
	defer c.mu.Unlock()
	if !accepted {
		port.misses++
		port.accepts = port.accepts && port.misses < maxMisses
		return
	}
	if !port.accepts {
		c.since = time.Now()
	}
	*port = newPort{accepts: true}
	e.failing.Store(false) // it may have refused a visitor
	e.stalled.Store(false)
}

func (c *comparison) report() *trial.Report {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := &trial.Report{Listed: len(c.pairings) > 0, Share: c.watch.Share, Counts: c.tally.Counts()}
	acceptsAll := map[netip.Addr]bool{}
	for b, p := range c.pairings {
		if !c.routed[b] { // nobody waits for a port that the old pods do not serve either
			continue
		}
		r.Routed = true
		for _, e := range p.new {
			ip := e.addrPort.Addr()
			soFar, seen := acceptsAll[ip]
			acceptsAll[ip] = c.acceptsLocked(e) && (soFar || !seen)
		}
	}
	for ip, accepts := range acceptsAll {
		if accepts {
			r.Accepting = append(r.Accepting, ip)
			r.Serving = time.Since(c.since)
		} else {
			r.Refusing = append(r.Refusing, ip)
		}
	}
	return r
}
