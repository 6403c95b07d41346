package proxy

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/shepherd-project/shepherd/api/ingress/routetable"
)

const (
	// probeInterval is the least time between two probes of an endpoint.
	probeInterval = time.Second
	// probeTimeout allows for one lost SYN, which Linux repeats after a second.
	probeTimeout = 1500 * time.Millisecond
	// reactionTimeout is how long a server may take to notice a probe's end. It is below probeInterval.
	reactionTimeout = 750 * time.Millisecond
)

// backend is one port of a Service. It outlives tables, so a retry sees the newest endpoints.
// It is safe for concurrent use, with one caller of update.
type backend struct {
	key  string
	set  atomic.Pointer[endpointSet]
	turn atomic.Uint64
}

type endpointSet struct {
	source   routetable.Backend
	protocol routetable.Protocol
	all      map[netip.AddrPort]*endpoint
	usable   []*endpoint // get new requests
}

// endpoint has what the table says of an address, and what the proxy has seen itself. The latter
// works without the agent and the servers.
type endpoint struct {
	addrPort netip.AddrPort
	address  string // the same, as text
	id       string // names it in a session, equally on all nodes
	// withdrawn: it has left the table, or is neither ready nor terminating.
	withdrawn atomic.Bool
	// failing: a connection failed, and no probe has succeeded since.
	failing atomic.Bool
	// silent: not even its kernel responded to the last probe.
	silent atomic.Bool
	// stalled: its kernel took the last probe, but its process did not, and has sent no response since.
	// It may only be busy, so its requests in flight stay.
	stalled   atomic.Bool
	responses atomic.Uint64
	probing   atomic.Bool
	// connectTime is the duration of a recent connect.
	connectTime atomic.Int64
	// connectedAt is when its kernel last responded to a connect, or nil. checking says that checkKernel is at work.
	connectedAt atomic.Pointer[time.Time]
	checking    atomic.Bool
	// lastSuccess is the time of its last good response, from processStart, or zero.
	lastSuccess atomic.Int64
	// pairing is set while the leader watches a rollout of its pod.
	pairing atomic.Pointer[pairing]
}

func (b *backend) update(from routetable.Backend) {
	var previous map[netip.AddrPort]*endpoint
	if set := b.set.Load(); set != nil {
		if set.source.Equal(from) {
			return
		}
		previous = set.all
	}
	from.Endpoints = slices.Clone(from.Endpoints)
	set := &endpointSet{source: from, protocol: from.Protocol, all: map[netip.AddrPort]*endpoint{}}
	var terminating []*endpoint
	for _, e := range from.Endpoints {
		if !e.Ready && !e.Terminating || set.all[e.Address] != nil {
			continue
		}
		known := previous[e.Address]
		if known == nil {
			known = &endpoint{addrPort: e.Address, address: e.Address.String(), id: endpointID(b.key, e.Address)}
		}
		set.all[e.Address] = known
		if e.Ready {
			set.usable = append(set.usable, known)
		} else if e.Serving {
			terminating = append(terminating, known)
		}
	}
	if len(set.usable) == 0 {
		set.usable = terminating
	}
	b.set.Store(set)
	for address, e := range previous {
		if set.all[address] == nil {
			e.withdrawn.Store(true)
		}
	}
}

// pick returns the next endpoint in round-robin order that was not tried, or nil. It returns a
// stalled one only if no other works, and a failing one only if there is no other.
func (b *backend) pick(tried []*endpoint) (picked *endpoint) {
	usable := b.set.Load().usable
	turn := b.turn.Add(1)
	for i := range uint64(len(usable)) {
		e := usable[(turn+i)%uint64(len(usable))]
		if slices.Contains(tried, e) {
			continue
		}
		if !e.failing.Load() && !e.stalled.Load() {
			if i > 0 && len(tried) == 0 {
				b.turn.Add(i) // or e would also get the turns of those that were skipped
			}
			return e
		}
		e.probe()
		if picked == nil || picked.failing.Load() && !e.failing.Load() {
			picked = e
		}
	}
	return picked
}

// hasOther reports whether a retry would find an endpoint that seems to work.
func (b *backend) hasOther(tried []*endpoint) bool {
	return slices.ContainsFunc(b.set.Load().usable, func(e *endpoint) bool { return !e.failing.Load() && !slices.Contains(tried, e) })
}

// lost reports whether a response from e is no longer to be expected.
func (e *endpoint) lost() bool { return e.withdrawn.Load() || e.silent.Load() }

// probe connects to e in the background. A refusal is no silence: a pod that shuts down closes its
// port, and then finishes its requests.
func (e *endpoint) probe() {
	if !e.probing.CompareAndSwap(false, true) {
		return
	}
	go func() {
		c, err := e.dial(context.Background(), &net.Dialer{Timeout: probeTimeout})
		var timeout net.Error
		e.failing.Store(err != nil)
		e.silent.Store(errors.As(err, &timeout) && timeout.Timeout() || errors.Is(err, syscall.EHOSTUNREACH) || errors.Is(err, syscall.ENETUNREACH))
		time.AfterFunc(probeInterval, func() { e.probing.Store(false) })
		if err == nil {
			before := e.responses.Load()
			e.stalled.Store(!reacts(c.(*net.TCPConn), reactionTimeout) && e.responses.Load() == before)
		}
	}()
}

// reacts ends a connection without data, and reports whether the peer then closes it or writes. A
// server of any protocol does, unless its process is frozen or accepts no connections.
func reacts(c *net.TCPConn, timeout time.Duration) bool {
	defer c.Close()
	err := errors.Join(c.CloseWrite(), c.SetReadDeadline(time.Now().Add(timeout)))
	if err == nil {
		_, err = c.Read(make([]byte, 1))
	}
	return !errors.Is(err, os.ErrDeadlineExceeded)
}

// responded is called for each response.
func (e *endpoint) responded() {
	e.responses.Add(1)
	e.stalled.Store(false)
}
