// Package proxysync runs the node's ingress proxy, and hands it the routing table and the listening
// sockets.
//
// The agent opens the sockets, which takes privileges, and holds them too: when the proxy dies, new
// connections wait for the next one. The next agent gets them back from the proxy. A proxy of
// another version is replaced. Its successor accepts on the same sockets before it is told to drain,
// and it gets every new table until its last connection has ended.
//
// The proxy and the saved table get patches, because encoding and decoding the whole table would be most of a
// change's cost. The proxy compiles only the sites that differ, and then swaps one pointer.
package proxysync

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/host/problem"
	"github.com/shepherd-project/shepherd/agent/ingress/proxy"
	"github.com/shepherd-project/shepherd/agent/runtime/systemd"
	"github.com/shepherd-project/shepherd/api/ingress/routetable"
)

const (
	// syncInterval is the period of health checks, and of retries for a port in use.
	syncInterval = time.Second
	// How long a proxy may keep its connections, when it is replaced and when it is no longer needed.
	upgradeDrain, stopDrain = 24 * time.Hour, 30 * time.Second
	// maxDraining limits the earlier proxies that still have connections.
	maxDraining = 4
	// maxFailedStarts is how many starts in a row may fail while new connections wait for a proxy.
	maxFailedStarts = 3
)

// Network is the part of network.Manager that concerns the proxy.
type Network interface {
	SetProxyPorts([]netip.AddrPort)
	IsHostPort(port uint16) bool
}

// Config configures a Syncer.
type Config struct {
	// Dir holds the control sockets and the table, with its private keys. It should be in memory.
	Dir string
	// LogDir holds the access log. It is all that the proxy sees of the host's files.
	LogDir string
	// Cgroup is that of the proxy, relative to the mount point. Scope, if not nil, is used instead.
	Cgroup string
	Scope  *systemd.Scope
	// PortWait is how long a port must have been free after another program had it, so that the proxy
	// does not take it during that program's restart. The default is a minute.
	PortWait time.Duration
	// ForeignPorts is a file that survives a reboot. It lists the optional ports that other programs have.
	ForeignPorts string
	// Uptime is how long ago the machine has booted.
	Uptime time.Duration
	// OthersWant reports whether a pod or a Service asks for a TCP port of the node. An optional listener
	// then gives that port up. It may be nil.
	OthersWant func(port uint16) bool

	Network  Network
	Problems *problem.Set
	// OnChange is called when the result of Ports has changed. It must not block, and may be nil.
	OnChange func()
	Logger   hclog.Logger
}

// A Port is the state of one listener.
type Port struct {
	Address netip.Addr
	Port    uint16
	// Err is nil if the proxy serves the port. Otherwise it says why not, and what to do.
	Err error
	// InUse is whether Err is due to another program on the port.
	InUse bool
	// Frozen is whether the proxy has an earlier table, because the current one is too large.
	Frozen bool
}

// Syncer keeps the proxy up to date. One goroutine calls Run, and any may call the other methods.
type Syncer struct {
	cfg     Config
	kick    chan struct{}
	replace atomic.Bool

	// These belong to Run.
	outdated  *process // is replaced although it has this agent's program
	program   string
	adopted   bool
	admission admission
	sockets   sockets
	others    otherPrograms
	foreign   []uint16         // as in Config.ForeignPorts
	refused   map[uint16]error // why ports are not served
	current   *process
	draining  []*process // the oldest first
	restarts  loop.Backoff
	startAt   time.Time // of the next proxy, at the earliest
	startErr  error
	failures  int // of starts, in a row
	saved     savedTable
	savedAt   time.Time
	// journalSpace is how many more bytes of patches the saved table takes. It starts at the table's size.
	journalSpace int

	mu      sync.Mutex
	table   *routetable.Table
	ports   []Port
	serving *process // for metrics
}

// New returns a Syncer with the table of the previous agent, if there is one. It starts nothing.
func New(cfg Config) *Syncer {
	s := &Syncer{cfg: cfg, kick: make(chan struct{}, 1), sockets: sockets{}, restarts: loop.Backoff{Base: 100 * time.Millisecond, Limit: 10 * time.Second}}
	s.others = otherPrograms{wait: cmp.Or(cfg.PortWait, time.Minute), seen: map[uint16]time.Time{}}
	s.loadForeignPorts()
	// Before the network's first sync, which would otherwise remove the rules of a running proxy.
	s.cfg.Network.SetProxyPorts(s.load())
	return s
}

// Set makes table the one to serve, and does not block. Until the first call, the proxy serves the
// table of the previous agent, so call it only with a complete view. A table without listeners
// stops the proxy.
func (s *Syncer) Set(table *routetable.Table) {
	s.mu.Lock()
	s.table = table
	s.mu.Unlock()
	loop.Kick(s.kick)
}

// Ports returns the state of each listener of the last table that was applied.
func (s *Syncer) Ports() []Port {
	s.mu.Lock()
	defer s.mu.Unlock()
	ports := slices.Clone(s.ports)
	if s.serving != nil && s.serving.stalled.Load() {
		for i := range ports {
			ports[i].Err = cmp.Or(ports[i].Err, errStalled)
		}
	}
	return ports
}

// Replace starts another proxy, so that the current one asks its clients to reconnect. It does not block.
func (s *Syncer) Replace() {
	s.replace.Store(true)
	loop.Kick(s.kick)
}

// Replacing reports whether a Replace has not been tried yet.
func (s *Syncer) Replacing() bool { return s.replace.Load() }

// Run syncs the proxy until ctx ends, and leaves it running.
func (s *Syncer) Run(ctx context.Context) {
	defer s.release()
	loop.Every(ctx, s.cfg.Logger, "ingress proxy", syncInterval, s.kick, s.sync)
}

func (s *Syncer) sync(ctx context.Context) {
	if s.replace.Load() {
		s.outdated = s.current
		defer s.replace.Store(false)
	}
	s.mu.Lock()
	wanted := s.table
	s.mu.Unlock()
	if wanted == nil {
		return
	}
	table, tooLarge := s.admit(wanted)
	if table == nil { // a running proxy keeps what it has
		s.publish(wanted, false, tooLarge)
		return
	}
	err := s.adopt(ctx)
	if err == nil {
		if !s.cannotStart() {
			s.open(table.Listeners)
		}
		if err = s.serve(ctx, table); s.cannotStart() {
			s.open(nil) // a client that is refused can try another node
		}
	}
	if ctx.Err() != nil {
		return
	}
	s.publish(table, tooLarge != nil, cmp.Or(err, tooLarge))
	s.syncDraining(ctx, table)
	if s.saveIsDue(table) {
		s.save(table)
	}
}

func (s *Syncer) open(listeners []routetable.Listener) {
	for _, l := range listeners {
		if l.Optional && s.cfg.OthersWant != nil && s.cfg.OthersWant(l.Port) {
			s.others.seen[l.Port] = time.Now()
		}
	}
	s.refused = s.sockets.open(listeners, s.cfg.Network.IsHostPort, &s.others)
	s.cfg.Network.SetProxyPorts(s.sockets.addresses())
	s.updateForeignPorts(listeners)
}

// cannotStart reports whether the sockets stay closed until a proxy has started.
func (s *Syncer) cannotStart() bool { return s.current == nil && s.failures >= maxFailedStarts }

// serve makes a proxy of this agent's version serve the table. After an error s.current is nil,
// unless an earlier proxy still serves.
func (s *Syncer) serve(ctx context.Context, table *routetable.Table) error {
	if len(table.Listeners) == 0 || len(s.sockets) == 0 && !s.cannotStart() {
		s.retire(ctx, stopDrain)
		s.failures = 0
		return nil
	}
	var err error
	if p := s.current; p != nil {
		switch err = p.apply(ctx, table, s.sockets); {
		case ctx.Err() != nil:
			return ctx.Err()
		case p.ended():
			s.cfg.Logger.Error("the ingress proxy has ended: restarting it", "pid", p.pid, "error", err, "output", s.crashLog())
			s.current, s.startErr = nil, fmt.Errorf("the proxy has ended; see %s", s.crashLog())
		case p.draining: // somebody has sent it SIGTERM
			s.retire(ctx, upgradeDrain)
		case p.program == s.program && p != s.outdated:
			if time.Since(s.startAt) > time.Minute {
				s.restarts.Reset()
			}
			return err
		}
	}
	if time.Now().Before(s.startAt) {
		return s.startErr
	}
	s.startAt = time.Now().Add(s.restarts.Next())
	next, err := s.start(ctx)
	if err == nil {
		if s.cannotStart() {
			s.open(table.Listeners)
		}
		if err = next.apply(ctx, table, s.sockets); err != nil && ctx.Err() == nil {
			next.kill()
		} else if err != nil {
			next.close() // it may have accepted connections; the next agent adopts it
		}
	}
	if s.startErr = err; err != nil {
		s.failures++
		return err
	}
	s.failures = 0
	s.cfg.Logger.Info("the ingress proxy is ready", "pid", next.pid, "addresses", s.sockets.addresses())
	s.retire(ctx, upgradeDrain)
	s.current = next
	return nil
}

// retire tells the current proxy, if there is one, to drain.
func (s *Syncer) retire(ctx context.Context, timeout time.Duration) {
	if p := s.current; p != nil {
		p.drain(ctx, timeout)
		s.current, s.draining = nil, append(s.draining, p)
	}
}

// syncDraining gives the table to the earlier proxies, whose connections still carry new requests.
func (s *Syncer) syncDraining(ctx context.Context, table *routetable.Table) {
	s.draining = slices.DeleteFunc(s.draining, (*process).ended)
	for i, p := range s.draining {
		if i < len(s.draining)-maxDraining {
			s.cfg.Logger.Warn("too many earlier ingress proxies are draining: closing the connections of the oldest", "pid", p.pid)
			p.kill()
		} else if err := p.apply(ctx, table, nil); err != nil {
			s.cfg.Logger.Debug("a draining ingress proxy keeps its table", "pid", p.pid, "error", err)
		}
	}
}

// publish makes the result of a sync known.
func (s *Syncer) publish(table *routetable.Table, frozen bool, failure error) {
	var ports []Port
	var causes []string
	for _, l := range table.Listeners {
		if l.Optional { // nothing waits for it, and it is no fault if another program has it
			continue
		}
		port := Port{Address: l.Address, Port: l.Port, Err: s.refused[l.Port], Frozen: frozen}
		if port.InUse = errors.Is(port.Err, errInUse); port.Err != nil {
			causes = append(causes, port.Err.Error())
		} else if s.current == nil || s.current.table != table {
			port.Err = fmt.Errorf("the ingress proxy does not serve the current routes: %w", cmp.Or(failure, errRestarting))
		}
		ports = append(ports, port)
	}
	const kind = "IngressProxyUnavailable"
	switch {
	case failure != nil:
		s.cfg.Problems.Report(problem.Problem{Type: kind, Cause: "the ingress proxy is not up to date: " + failure.Error(),
			Remedy: "see the agent's log; the agent retries"})
	case len(causes) > 0:
		s.cfg.Problems.Report(problem.Problem{Type: kind, Cause: strings.Join(slices.Compact(causes), "; "),
			Remedy: "free the port, or choose other ingress nodes; the agent retries"})
	default:
		s.cfg.Problems.Clear(kind)
	}
	s.mu.Lock()
	changed := s.serving != s.current && s.serving != nil && s.serving.stalled.Load() || !slices.EqualFunc(ports, s.ports, func(a, b Port) bool {
		return a.Address == b.Address && a.Port == b.Port && a.Frozen == b.Frozen && fmt.Sprint(a.Err) == fmt.Sprint(b.Err)
	})
	s.ports, s.serving = ports, s.current
	s.mu.Unlock()
	if changed && s.cfg.OnChange != nil {
		s.cfg.OnChange()
	}
}

var errRestarting = errors.New("it is restarting")

// adopt finds the proxies of earlier agents, once. The one that still accepts becomes the current one.
func (s *Syncer) adopt(ctx context.Context) (err error) {
	if s.adopted {
		return nil
	}
	if s.program == "" {
		if s.program, err = ownProgram(); err != nil {
			return err
		}
	}
	found, err := findProcesses(s.cfg, func() { loop.Kick(s.kick) })
	if err != nil {
		return err
	}
	s.adopted = true
	for _, p := range found {
		_, fds, err := p.call(ctx, &proxy.Request{Sockets: true}, nil)
		s.sockets.adopt(fds)
		if err != nil {
			s.others.released = time.Now()
			s.cfg.Logger.Warn("cannot take over the sockets of an ingress proxy: connections may be refused while it is replaced", "pid", p.pid, "error", err)
		}
		if p.draining {
			s.draining = append(s.draining, p)
			continue
		}
		if s.current != nil && len(fds) == 0 { // an agent ended before it gave this one a table
			p.drain(ctx, upgradeDrain)
			s.draining = append(s.draining, p)
			continue
		}
		s.retire(ctx, upgradeDrain) // an agent ended in the middle of a replacement
		s.current = p
	}
	return nil
}

// release lets go of the proxies, which keep serving.
func (s *Syncer) release() {
	s.mu.Lock()
	s.serving = nil
	s.mu.Unlock()
	if s.adopted {
		s.save(s.admission.served)
		s.compact()
	}
	for _, p := range append(s.draining, s.current) {
		if p != nil {
			p.close()
		}
	}
	s.sockets.open(nil, nil, &s.others)
	s.adopted, s.current, s.draining = false, nil, nil
}
