// Package routesync keeps the routing table of an ingress node's proxy up to date. On every other
// node it opens no watch.
//
// Each ingress node computes its own table, so a route change needs no round trip to the leader. New routes
// wait briefly for their Secrets, so that a host is not served without its certificate.
package routesync

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/ingress/proxysync"
	"github.com/shepherd-project/shepherd/agent/upstream/apiclient"
	"github.com/shepherd-project/shepherd/agent/upstream/listwatch"
	"github.com/shepherd-project/shepherd/api/ingress"
	"github.com/shepherd-project/shepherd/api/ingress/routetable"
	"github.com/shepherd-project/shepherd/api/wire"
)

// Proxy serves a table.
type Proxy interface {
	Set(*routetable.Table)
	Ports() []proxysync.Port
}

// Client reads from the API.
type Client interface {
	RouteSources() apiclient.RouteSources
	SecretSource(namespace, name string) apiclient.Source
}

// Config configures a Syncer.
type Config struct {
	Client Client
	Proxy  Proxy
	// Node returns the agent's Node, or nil. NodeChanged is kicked when its mark may have changed.
	Node         func() *corev1.Node
	NodeChanged  <-chan struct{}
	RunReflector func(ctx context.Context, name string, r *listwatch.Reflector)
	// NodeStatus is kicked when the node stops being an ingress node.
	NodeStatus chan<- struct{}
	// Now returns the cluster time, by which the leader judges the dates of certificates too.
	Now    func() time.Time
	Logger hclog.Logger
}

// Syncer feeds the proxy. One goroutine calls Run, and any may call Condition.
type Syncer struct {
	cfg Config
	// idle is set once it is known that this is no ingress node.
	idle atomic.Bool
}

// New returns a Syncer.
func New(cfg Config) *Syncer {
	cfg.Logger = cfg.Logger.Named("routes")
	return &Syncer{cfg: cfg}
}

// Run follows the leader's mark on the Node until ctx ends. Until it has a complete view, the proxy
// keeps the table that it has.
func (s *Syncer) Run(ctx context.Context) {
	mark, ok := s.awaitMark(ctx, func(string) bool { return true })
	for ok {
		sessionCtx, cancel := context.WithCancel(ctx)
		g := loop.NewGroup(sessionCtx, s.cfg.Logger)
		if mark != "" {
			s.cfg.Logger.Info("this is an ingress node", "watching", mark)
			s.idle.Store(false)
			newSession(s.cfg, g).start(mark == wire.IngressWithGateways)
		} else {
			s.cfg.Proxy.Set(&routetable.Table{Version: routetable.Version})
			s.idle.Store(true)
			if s.hasCondition() {
				loop.Kick(s.cfg.NodeStatus)
			}
		}
		current := mark
		mark, ok = s.awaitMark(ctx, func(next string) bool { return next != current })
		cancel()
		g.Wait()
	}
}

func (s *Syncer) hasCondition() bool {
	if node := s.cfg.Node(); node != nil {
		for _, c := range node.Status.Conditions {
			if c.Type == wire.NodeIngressReady {
				return true
			}
		}
	}
	return false
}

// awaitMark waits for a Node whose mark is wanted. It reports false if ctx has ended.
func (s *Syncer) awaitMark(ctx context.Context, wanted func(string) bool) (string, bool) {
	for {
		if node := s.cfg.Node(); node != nil && wanted(node.Annotations[wire.AnnotationIngressNode]) {
			return node.Annotations[wire.AnnotationIngressNode], ctx.Err() == nil
		}
		select {
		case <-s.cfg.NodeChanged:
		case <-ctx.Done():
			return "", false
		}
	}
}

// Condition returns the Node's wire.NodeIngressReady, or nil if it must have none. While known is
// false, as after a restart of the agent, the earlier report stands.
func (s *Syncer) Condition() (c *corev1.NodeCondition, known bool) {
	if s.idle.Load() {
		return nil, true
	}
	evidence := ingress.Evidence{}
	for _, p := range s.cfg.Proxy.Ports() {
		switch {
		case p.Err == nil && p.Frozen:
			evidence[p.Port] = ingress.PortFrozen
		case p.Err == nil:
			evidence[p.Port] = ingress.PortServed
		case p.InUse:
			evidence[p.Port] = ingress.PortInUse
		default:
			evidence[p.Port] = ingress.PortFailed
		}
	}
	return new(evidence.Condition()), len(evidence) > 0
}
