package network

import (
	"context"
	"errors"
	"net/netip"
	"time"

	"github.com/vishvananda/netns"

	"github.com/shepherd-project/shepherd/agent/network/internal/tcpsockets"
	"github.com/shepherd-project/shepherd/api/base/backoff"
)

// When a pod's processes end, its kernel closes their connections. A connection stays unfinished if data is
// still unsent, or if the FIN does not arrive. Its peer would never hear of it again once the link is deleted.
// The caller has given the data its time; see Unsent.

// closeTimeout is how long a pod's last data and FINs may take to be acknowledged. Linux delays an ACK by 40 ms.
const closeTimeout = 60 * time.Millisecond

// disconnect deletes a pod's link, after the resets. If those fail, the pod must still go.
func (m *Manager) disconnect(ctx context.Context, uid string) error {
	err := m.resetUnfinished(ctx, uid)
	if err != nil && ctx.Err() != nil {
		return ctx.Err() // the next attempt resets them
	}
	if err != nil {
		m.logger.Warn("the peers of a removed pod may get a reset only when they next send", "uid", uid, "error", err)
	}
	return m.deleteLink(linkName(uid))
}

// resetUnfinished resets the connections that a pod leaves unfinished. Most pods leave none, and then conntrack is
// not read.
//
// It returns when they are reset, or after two rounds of wakeups, because it needs the pod's link and lease.
// Without the link's route the node's own sockets cannot send, and the address's next pod flushes its entries.
func (m *Manager) resetUnfinished(ctx context.Context, uid string) error {
	ips := m.PodIPs(uid)
	if len(ips) == 0 {
		return nil
	}
	closed, countErr := awaitClosedSockets(ctx, m.netnsPath(uid))
	if closed {
		return nil
	}
	all := make([]*evidence, len(ips))
	m.tableMu.Lock()
	for i, ip := range ips {
		all[i] = removalOf(ip)
		m.stackOf(ip).resets.add(all[i])
	}
	m.tableMu.Unlock()

	err := m.awaitResets(ctx, all)

	// The address may be reused from now on. Until then, refuseUnused responds to the remaining rounds.
	m.tableMu.Lock()
	defer m.tableMu.Unlock()
	for i, ip := range ips {
		all[i].certain = false
		m.stackOf(ip).resets.outdated = true
	}
	return errors.Join(countErr, err)
}

// removalOf is the evidence against a pod of this node.
func removalOf(ip netip.Addr) *evidence {
	cause := "the pod at " + ip.String() + " has ended"
	return &evidence{cause: cause, only: ip, certain: true, goneEnd: func(f *flow) flowEnd {
		switch {
		case !f.replied: // its next SYN is refused, or goes to another endpoint
			return neitherEnd
		case f.client.IP == f.target.IP:
			return neitherEnd
		case f.client.IP == ip:
			return clientEnd
		case f.target.IP == ip:
			return serverEnd
		}
		return neitherEnd
	}}
}

// awaitResets drives the first two rounds of wakeups, and returns early if conntrack has seen all resets.
// Older kernels do not track the resets that a rule sends.
func (m *Manager) awaitResets(ctx context.Context, all []*evidence) error {
	const longestPause = wakePause / 4
	for pause := time.Millisecond; ; pause = min(2*pause, longestPause) {
		var waiting []halfOpen
		m.tableMu.Lock()
		synced, err := m.syncLocked(ctx)
		for _, e := range all {
			if e.rounds < 2 {
				waiting = append(waiting, e.connections...)
			}
		}
		m.tableMu.Unlock()
		if !synced || err != nil || len(waiting) == 0 {
			return err
		}
		backoff.Sleep(ctx, pause)
		open := false
		err = m.revisit(waiting, func(h *halfOpen) { open = open || h.isOpen() })
		if err != nil || !open {
			return err
		}
	}
}

// awaitClosedSockets reports whether all TCP sockets of a network namespace have finished within closeTimeout.
func awaitClosedSockets(ctx context.Context, path string) (closed bool, err error) {
	if !isNetNS(path) {
		return true, nil // it was never made, or an earlier attempt has removed it
	}
	ns, err := netns.GetFromPath(path)
	if err != nil {
		return false, err
	}
	defer ns.Close()
	err = inNetNS(ns, func() error {
		for end := time.Now().Add(closeTimeout); ; backoff.Sleep(ctx, closeTimeout/20) {
			open, err := tcpsockets.Any()
			closed = err == nil && !open
			if closed || err != nil || ctx.Err() != nil || time.Now().After(end) {
				return err
			}
		}
	})
	return closed, err
}
