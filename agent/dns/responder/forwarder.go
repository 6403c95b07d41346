package responder

import (
	"context"
	"errors"
	"net/netip"
	"strings"
	"sync"
	"time"

	"golang.org/x/net/dns/dnsmessage"
)

const (
	// patience is how long a client waits for a new answer while there is an old one.
	patience = time.Second
	// sulk is how long a server that did not answer is asked after the others, and
	// an old answer given at once.
	sulk = 10 * time.Second
	// maxWaiting is how many questions may wait for servers, maxWaitingEach how many
	// of one client.
	maxWaiting     = 2000
	maxWaitingEach = 100
)

var (
	errNoServers = errors.New("no upstream DNS server is configured")
	errTooMany   = errors.New("too many DNS queries in flight")
)

// forwarder finds out what the cluster does not know. Whoever asks for the same
// thing at the same time waits for the same answer.
type forwarder struct {
	asker    asker
	exchange func(context.Context, netip.AddrPort, key) (*answer, error)

	mu      sync.Mutex
	cache   *cache
	flights map[key]*flight
	waiting map[netip.Addr]int
	total   int
	failed  map[netip.AddrPort]time.Time // when a server last did not answer
}

// flight is a question that servers have been asked.
type flight struct {
	done   chan struct{}
	answer *answer
	err    error
}

func newForwarder() *forwarder {
	f := &forwarder{
		cache: newCache(cacheBytes), flights: map[key]*flight{},
		waiting: map[netip.Addr]int{}, failed: map[netip.AddrPort]time.Time{},
	}
	f.exchange = f.asker.exchange
	return f
}

// known returns an answer that needs no waiting.
func (f *forwarder) known(k key, now time.Time) *answer {
	f.mu.Lock()
	defer f.mu.Unlock()
	if a := f.cache.get(k); a != nil && a.fresh(now) {
		return a
	}
	return nil
}

// find returns an answer, an old one if there is no other.
func (f *forwarder) find(client netip.Addr, servers []netip.AddrPort, k key) (*answer, error) {
	if err := f.enter(client); err != nil {
		return nil, err
	}
	defer f.leave(client)
	f.mu.Lock()
	old := f.cache.get(k)
	if old != nil && old.fresh(time.Now()) {
		f.mu.Unlock()
		return old, nil
	}
	silent := f.allFailed(servers, time.Now())
	fl := f.flights[k]
	if fl == nil && len(f.flights) < maxWaiting { // more than wait: old answers are renewed too
		fl = &flight{done: make(chan struct{})}
		f.flights[k] = fl
		limit := askTime
		if silent { // whether they are back is found out soon enough
			limit = patience
		}
		go f.fly(fl, servers, k, limit)
	}
	dead := fl == nil || silent
	f.mu.Unlock()
	switch {
	case old != nil && dead:
		return old, nil
	case fl == nil:
		return nil, errTooMany
	case old == nil:
		<-fl.done
		return fl.answer, fl.err
	}
	wait := time.NewTimer(patience)
	defer wait.Stop()
	select {
	case <-fl.done:
		if fl.err == nil && useful(fl.answer) {
			return fl.answer, nil
		}
	case <-wait.C:
	}
	return old, nil
}

func (f *forwarder) enter(client netip.Addr) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.total >= maxWaiting || f.waiting[client] >= maxWaitingEach {
		return errTooMany
	}
	f.total++
	f.waiting[client]++
	return nil
}

func (f *forwarder) leave(client netip.Addr) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.total--
	if f.waiting[client]--; f.waiting[client] == 0 {
		delete(f.waiting, client)
	}
}

func (f *forwarder) allFailed(servers []netip.AddrPort, now time.Time) bool {
	for _, s := range servers {
		if now.Sub(f.failed[s]) > sulk {
			return false
		}
	}
	return true
}

// fly asks the servers and keeps what they say.
func (f *forwarder) fly(fl *flight, servers []netip.AddrPort, k key, limit time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	fl.answer, fl.err = f.race(ctx, f.order(servers), k)
	f.mu.Lock()
	delete(f.flights, k)
	if fl.err == nil && useful(fl.answer) {
		f.cache.put(k, fl.answer)
	}
	f.mu.Unlock()
	close(fl.done)
}

// useful says whether a server knew what it spoke of.
func useful(a *answer) bool {
	return a.code == dnsmessage.RCodeSuccess || a.code == dnsmessage.RCodeNameError
}

// order puts those last that did not answer lately.
func (f *forwarder) order(servers []netip.AddrPort) []netip.AddrPort {
	f.mu.Lock()
	defer f.mu.Unlock()
	var good, bad []netip.AddrPort
	now := time.Now()
	for _, s := range servers {
		if now.Sub(f.failed[s]) > sulk {
			good = append(good, s)
		} else {
			bad = append(bad, s)
		}
	}
	return append(good, bad...)
}

type outcome struct {
	server netip.AddrPort
	answer *answer
	err    error
}

var errSlow = errors.New("no response yet")

// race asks one server after the other, each time without giving up on those
// before, and takes the first useful answer. Packets get lost: after the last
// server comes the first one again.
func (f *forwarder) race(ctx context.Context, servers []netip.AddrPort, k key) (*answer, error) {
	if len(servers) == 0 {
		return nil, errNoServers
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan outcome)
	next, running := 0, 0
	start := func() {
		s := servers[next%len(servers)]
		next++
		running++
		go func() {
			a, err := f.exchange(ctx, s, k)
			select {
			case results <- outcome{s, a, err}:
			case <-ctx.Done():
			}
		}()
	}
	start()
	tick := time.NewTicker(tryTime)
	defer tick.Stop()
	last := outcome{err: errSlow}
	for {
		select {
		case r := <-results:
			running--
			f.note(r.server, r.err)
			if r.err == nil && useful(r.answer) {
				return r.answer, nil
			}
			if last.answer == nil {
				last = r
			}
			if next < len(servers) {
				start()
			} else if running == 0 && last.answer != nil {
				return last.answer, nil // all have spoken, and none knew
			}
		case <-tick.C:
			f.note(servers[(next-1)%len(servers)], errSlow)
			start()
		case <-ctx.Done():
			return last.answer, last.err
		}
	}
}

// note remembers who does not answer.
func (f *forwarder) note(server netip.AddrPort, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err == nil {
		delete(f.failed, server)
	} else {
		f.failed[server] = time.Now()
	}
}

// serversFor returns whom to ask for a name: those of the longest zone that it is in.
func (n *Names) serversFor(name string) []netip.AddrPort {
	servers, longest := n.Servers, 0
	for _, z := range n.Zones {
		rest, ok := strings.CutSuffix(name, z.Name+".")
		if ok && (rest == "" || strings.HasSuffix(rest, ".")) && len(z.Name) > longest {
			servers, longest = z.Servers, len(z.Name)
		}
	}
	return servers
}
