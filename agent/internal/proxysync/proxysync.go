// Package proxysync runs the node's ingress proxy, and hands it the routing table and the listening sockets.
package proxysync

import (
	"context"
	"net/netip"
	"slices"
	"sync"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/agent/internal/loop"
	"github.com/shepherd-project/shepherd/api/routetable"
)

// Config configures a Syncer.
type Config struct {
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
}

// Syncer keeps the proxy up to date. One goroutine calls Run, and any may call the other methods.
type Syncer struct {
	cfg  Config
	kick chan struct{}

	mu    sync.Mutex
	table *routetable.Table
	ports []Port
}

// New returns a Syncer.
func New(cfg Config) *Syncer { return &Syncer{cfg: cfg, kick: make(chan struct{}, 1)} }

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
	return slices.Clone(s.ports)
}

// Run syncs the proxy until ctx ends, and leaves it running.
func (s *Syncer) Run(ctx context.Context) { <-ctx.Done() }
