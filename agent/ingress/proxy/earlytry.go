package proxy

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// An early try sends a request to another endpoint long before the cluster has a verdict on a dead machine. It needs
// the silence of the endpoint's kernel, which a slow process does not cause:
//
//   - A connect has no response. Nothing was sent, so any request may go elsewhere.
//   - TCP has not acknowledged a GET or a HEAD, and new connects get no response either. Without those, each lost ACK
//     would duplicate a request. The request may still have arrived, so no other method may be repeated.
//
// A few lost packets look the same. So the endpoint stays in use, also as the request's last resort, unless a probe fails.
// A request gets one early try, and none away from the endpoint of its session.

// silenceLimit is how long a kernel may be silent, beyond two round trips. Linux delays an ACK by 40 ms, or by one
// round trip. With the watchdog's tick, an early try begins within 250 ms.
const silenceLimit = 150 * time.Millisecond

const (
	// checkAfter is how long an ACK may be missing, beyond one round trip, before the kernel is checked. At least one
	// tick of the watchdog lies between it and silenceLimit.
	checkAfter = silenceLimit - quickTick
	// checkConnects is how many connects one check makes at once. With 10% loss, both fail in 4% of the checks.
	checkConnects = 2
)

var errSilent = fmt.Errorf("%w: its machine does not respond", errLost)

// earlyDial is the key of a context's value: the *endpoint whose connect may end with errSilent.
type earlyDial struct{}

var backendDialer = &net.Dialer{Timeout: connectTimeout, KeepAliveConfig: backendKeepAlive}

// dialForRequest is the dial of the connection pools. An early try ends the dial and not the request, because the
// request might get another connection at that moment.
func dialForRequest(ctx context.Context, network, address string) (net.Conn, error) {
	if e, ok := ctx.Value(earlyDial{}).(*endpoint); ok {
		return e.dialBriefly(ctx, backendDialer)
	}
	return backendDialer.DialContext(ctx, network, address)
}

// dialBriefly returns errSilent if the connect takes much longer than the last one.
func (e *endpoint) dialBriefly(ctx context.Context, dialer *net.Dialer) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, silenceLimit+2*time.Duration(e.connectTime.Load()))
	defer cancel()
	c, err := e.dial(ctx, dialer)
	if timeout, ok := errors.AsType[net.Error](err); ok && timeout.Timeout() {
		return nil, errSilent
	}
	return c, err
}

// dial connects, and records how long that has taken.
func (e *endpoint) dial(ctx context.Context, dialer *net.Dialer) (net.Conn, error) {
	began := time.Now()
	c, err := dialer.DialContext(ctx, "tcp", e.address)
	if err == nil {
		e.noteConnect(time.Since(began))
	}
	if kernelResponded(err) {
		e.connectedAt.Store(new(time.Now()))
	}
	return c, err
}

// kernelResponded takes the result of a connect. A pod that shuts down refuses connects, and still finishes its requests.
func kernelResponded(err error) bool { return err == nil || errors.Is(err, unix.ECONNREFUSED) }

// checkKernel connects in the background, so that connectedAt shows whether the endpoint's kernel responds.
// The first response ends the check, because a lost SYN would otherwise delay the next one.
func (e *endpoint) checkKernel() {
	if !e.checking.CompareAndSwap(false, true) {
		return
	}
	go func() {
		defer e.checking.Store(false)
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()
		var connects sync.WaitGroup
		for range checkConnects {
			connects.Go(func() {
				c, err := e.dialBriefly(ctx, backendDialer)
				if kernelResponded(err) {
					cancel()
				}
				if err == nil {
					_ = c.Close() // nothing was sent on it
				}
			})
		}
		connects.Wait()
	}()
}

// noteConnect ignores a connect whose SYN was repeated, because that says nothing about the round trip.
func (e *endpoint) noteConnect(took time.Duration) {
	const synTimeout = time.Second
	if took < synTimeout {
		e.connectTime.Store(int64(took))
	}
}

// allowsEarlyTry reports whether the request may leave the endpoint that it is about to try.
func (x *exchange) allowsEarlyTry(e *endpoint) bool {
	isBound := x.pin != nil || e == x.preferred
	hasAttemptLeft := len(x.tried) < maxSends
	return !isBound && hasAttemptLeft && x.left == nil && x.target.backend.hasWorking(x.tried)
}

// exceptLeft returns the tried endpoints to which a request cannot return. left may be nil.
func exceptLeft(tried []*endpoint, left *endpoint) []*endpoint {
	first := slices.Index(tried, left)
	if first < 0 {
		return tried
	}
	return slices.Delete(slices.Clone(tried), first, first+1)
}

// hasWorking reports whether an endpoint that was not tried has no sign of a fault.
func (b *backend) hasWorking(tried []*endpoint) bool {
	return slices.ContainsFunc(b.set.Load().usable, func(e *endpoint) bool {
		return !e.failing.Load() && !e.stalled.Load() && !slices.Contains(tried, e)
	})
}

// pickAfter is pick for a request that has left an endpoint early; left may be nil. It prefers the pods of other
// machines, and returns to left before it takes an endpoint with a fault.
func (b *backend) pickAfter(tried []*endpoint, left *endpoint) *endpoint {
	if left == nil {
		return b.pick(tried)
	}
	avoided := slices.Clone(tried)
	machine := podCIDROf(left.addrPort.Addr())
	for _, e := range b.set.Load().usable {
		if machine.Contains(e.addrPort.Addr()) {
			avoided = append(avoided, e)
		}
	}
	if b.hasWorking(avoided) {
		return b.pick(avoided)
	}
	if b.hasWorking(tried) {
		return b.pick(tried)
	}
	return b.pick(exceptLeft(tried, left))
}

// podCIDROf guesses the pod CIDR of an address's node, by the default sizes. A wrong guess only changes the order of tries.
func podCIDROf(ip netip.Addr) netip.Prefix {
	if ip.Is4() {
		return netip.PrefixFrom(ip, 24)
	}
	return netip.PrefixFrom(ip, 64)
}

// sendMark is the state of a connection just before a request is written to it. In HTTP/2, other requests share it.
type sendMark struct {
	conn *net.TCPConn
	// written counts what precedes the request, as TCP counts acknowledged bytes: with one for the SYN.
	written uint64
	// The other fields belong to the watchdog. at is the kernel's last sign of life, or else the mark's time.
	at            time.Time
	acknowledged  uint64
	wasUnanswered bool
}

// markSend is called when the attempt has its connection.
func (a *attempt) markSend(conn *net.TCPConn) {
	method := a.x.request.Method
	isRead := (method == http.MethodGet || method == http.MethodHead) && a.x.body == nil
	if !a.mayLeave || !isRead || conn == nil {
		return
	}
	if info, err := tcpInfo(conn); err == nil { // otherwise the request is about to fail
		written := 1 + info.Bytes_sent - info.Bytes_retrans + uint64(info.Notsent_bytes)
		a.mark.Store(&sendMark{conn: conn, written: written, at: time.Now(), acknowledged: info.Bytes_acked})
	}
}

// isUnacknowledged is called at each tick of the watchdog. The request must be in flight at two ticks, because a
// starved proxy may have written it only just before the first.
func (a *attempt) isUnacknowledged() bool {
	mark := a.mark.Load()
	if mark == nil {
		return false
	}
	info, err := tcpInfo(mark.conn)
	if err != nil || info.Bytes_acked > mark.written {
		a.mark.CompareAndSwap(mark, nil)
		return false
	}
	state := mark.judge(info, a.endpoint.connectedAt.Load(), time.Now())
	if state == ackLate {
		a.endpoint.checkKernel()
	}
	return state == kernelSilent
}

// sendState is what is known of a request that TCP has not acknowledged.
type sendState int

const (
	ackAwaited sendState = iota
	ackLate
	kernelSilent
)

// judge takes the connection's state at a tick, and the time of the endpoint's last connect, which may be nil.
// A kernel that responds to a connect, or acknowledges what precedes the request, is not silent.
func (m *sendMark) judge(info *unix.TCPInfo, connectedAt *time.Time, now time.Time) sendState {
	if connectedAt != nil && connectedAt.After(m.at) {
		m.at = *connectedAt
	}
	if info.Bytes_acked > m.acknowledged {
		m.acknowledged, m.at = info.Bytes_acked, now
	}
	isUnanswered := info.Unacked > 0
	wasUnanswered := m.wasUnanswered
	m.wasUnanswered = isUnanswered
	roundTrip := time.Duration(info.Rtt) * time.Microsecond
	switch silence := now.Sub(m.at); {
	case !isUnanswered, silence < checkAfter+roundTrip:
		return ackAwaited
	case wasUnanswered && silence >= silenceLimit+2*roundTrip:
		return kernelSilent
	}
	return ackLate
}
