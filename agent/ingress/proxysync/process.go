package proxysync

import (
	"context"
	"errors"
	"maps"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/agent/ingress/proxy"
	"github.com/shepherd-project/shepherd/api/ingress/routetable"
)

const (
	// hangSeconds is how long a proxy has to reply before it is killed.
	hangSeconds = 10
	// stallSeconds is how long it has before its ports are reported as failed, which moves the VIP and
	// costs less than a kill. A new table gets one more second.
	stallSeconds  = 2
	maxReplyBytes = 32 << 20
)

var (
	errEnded   = errors.New("the proxy has ended")
	errStalled = errors.New("the ingress proxy does not respond")
	errHung    = errors.New("the proxy did not respond, and was killed")
)

// process is a running proxy, which need not be a child of this agent.
type process struct {
	pid     int
	handle  *os.Process
	control *net.UnixConn
	socket  string // the path of control
	logger  hclog.Logger
	onStall func() // is called when stalled has changed; may be nil

	stalled atomic.Bool
	turn    chan struct{} // has a token from a request until its reply
	replies chan received
	done    chan struct{} // closed when the control connection has ended

	// These belong to Syncer.Run, and say what the proxy has confirmed.
	program   string
	draining  bool
	patches   bool
	table     *routetable.Table
	addresses []netip.AddrPort
	warnings  []string
}

type received struct {
	proxy.Reply
	fds []int
}

// read delivers the replies until the connection ends.
func (p *process) read(onEnd func()) {
	defer onEnd()
	defer close(p.done)
	defer p.control.Close()
	for {
		var r received
		var err error
		if r.fds, err = proxy.Receive(p.control, &r.Reply, maxReplyBytes); err == nil {
			select {
			case p.replies <- r:
				continue
			default: // nobody asked for it
				proxy.CloseDescriptors(r.fds)
			}
		}
		if !errors.Is(err, net.ErrClosed) { // else the agent has let go of it
			p.signalKill()
		}
		return
	}
}

// exchange sends a request and waits for the reply. Any goroutine may call it.
func (p *process) exchange(ctx context.Context, request *proxy.Request, fds []int) (received, error) {
	select {
	case p.turn <- struct{}{}:
		defer func() { <-p.turn }()
	case <-ctx.Done():
		return received{}, ctx.Err()
	}
	sent := make(chan error, 1)
	go func() { sent <- proxy.Send(p.control, request, fds) }()
	defer func() { <-sent }() // the descriptors are in use until then; each return below implies its end
	// Ticks are counted, so that a pause of the agent itself is not taken for a hang of the proxy.
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for second := range hangSeconds {
		hasTable := request.Table != nil || request.Patch != nil
		if second > stallSeconds || (second == stallSeconds && !hasTable) {
			p.setStalled(true)
		}
		select {
		case r := <-p.replies:
			p.setStalled(false)
			return r, nil
		case <-p.done:
			return received{}, errEnded
		case <-ctx.Done():
			p.close() // its reply would be taken for that of the next request
			return received{}, ctx.Err()
		case <-ticker.C:
		}
	}
	p.kill()
	return received{}, errHung
}

func (p *process) setStalled(stalled bool) {
	if p.stalled.Swap(stalled) != stalled && p.onStall != nil {
		p.onStall()
	}
}

// call is exchange for Syncer.Run.
func (p *process) call(ctx context.Context, request *proxy.Request, fds []int) (*proxy.Reply, []int, error) {
	r, err := p.exchange(ctx, request, fds)
	if err != nil {
		return nil, nil, err
	}
	p.program, p.draining, p.patches = r.Program, r.Draining, r.Patches
	if r.Error != "" {
		err = errors.New(r.Error)
	}
	if !request.Sockets {
		proxy.CloseDescriptors(r.fds)
		r.fds = nil
	}
	return &r.Reply, r.fds, err
}

// apply sends the table and the sockets. If the proxy has them already, it only checks its health.
func (p *process) apply(ctx context.Context, table *routetable.Table, s sockets) error {
	addresses := s.addresses()
	if table == p.table && slices.Equal(addresses, p.addresses) {
		_, _, err := p.call(ctx, &proxy.Request{}, nil)
		return err
	}
	reply, _, err := p.call(ctx, p.requestFor(table), slices.Collect(maps.Values(s)))
	if err != nil {
		return err
	}
	for _, warning := range reply.Warnings {
		if !slices.Contains(p.warnings, warning) {
			p.logger.Warn("part of the ingress routing table is invalid", "error", warning)
		}
	}
	p.table, p.addresses, p.warnings = table, addresses, reply.Warnings
	return nil
}

// requestFor leaves out what the proxy has, as far as its release allows.
func (p *process) requestFor(table *routetable.Table) *proxy.Request {
	switch {
	case p.table == nil:
		return &proxy.Request{Table: table}
	case p.patches:
		return &proxy.Request{Patch: routetable.Diff(p.table, table)}
	}
	known := func(key string, c routetable.Certificate) bool { return p.table.Certificates.Get(key).Equal(c) }
	return &proxy.Request{Table: table.WithoutCertificates(known)}
}

func (p *process) drain(ctx context.Context, timeout time.Duration) {
	// Without connections it may exit before it replies.
	if _, _, err := p.call(ctx, &proxy.Request{Drain: timeout}, nil); err != nil && !errors.Is(err, errEnded) {
		p.logger.Warn("drain the ingress proxy", "pid", p.pid, "error", err)
	}
}

func (p *process) ended() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

// close lets go of the proxy, which keeps serving.
func (p *process) close() {
	_ = p.control.Close() // read may have closed it
	<-p.done
}

func (p *process) kill() {
	p.signalKill()
	p.close()
}

func (p *process) signalKill() {
	if err := p.handle.Kill(); err != nil && !errors.Is(err, os.ErrProcessDone) {
		p.logger.Error("kill the ingress proxy", "pid", p.pid, "error", err)
	}
	_ = os.Remove(p.socket) // or the next agent does
}
