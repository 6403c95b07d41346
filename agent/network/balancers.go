package network

import (
	"context"
	"errors"
	"maps"
	"net"
	"net/netip"
	"slices"
	"syscall"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/agent/network/service"
)

// SetBalancers says which frontends at the node's own addresses lead to each LoadBalancer Service, from
// the next sync on. The caller must not change them afterwards.
func (m *Manager) SetBalancers(fronts map[service.Name][]service.Front) {
	m.tableMu.Lock()
	defer m.tableMu.Unlock()
	if maps.EqualFunc(fronts, m.listBalancers(), slices.Equal) {
		return
	}
	m.balancers.Store(&fronts)
	for _, s := range m.stacks() {
		s.version = 0
	}
	m.notify()
}

func (m *Manager) listBalancers() map[service.Name][]service.Front {
	if fronts := m.balancers.Load(); fronts != nil {
		return *fronts
	}
	return nil
}

func (m *Manager) isBalancerPort(protocol uint8, port uint16) bool {
	for _, fronts := range m.listBalancers() {
		if slices.ContainsFunc(fronts, func(f service.Front) bool { return f.Protocol == protocol && f.Port == port }) {
			return true
		}
	}
	return false
}

// PodHasPort reports whether a pod has a host port, other than on a loopback address.
func (m *Manager) PodHasPort(protocol uint8, port uint16) bool {
	return slices.ContainsFunc(append(m.v4.ipam.hostPorts(), m.v6.ipam.hostPorts()...), func(h service.HostPort) bool {
		isLoopback := h.IP.Is4() && h.IP.IsLoopback()
		return h.Protocol == protocol && h.Port == port && !isLoopback
	})
}

// probeMSS marks the SYN of ProbeAddress. No link has this segment size, and unlike a port or a source
// address it passes NAT unchanged. All releases must agree on it.
const probeMSS = 543

// ErrNoProbe is returned for an address that this node has itself, or has no route to.
var ErrNoProbe = errors.New("no probe to the address would cross the network")

// ProbeAddress reports whether the network delivers a TCP port's packets to a machine that responds.
//
// The probe skips this node's Service rules. A node that has the address resets it before any Service,
// source range or host firewall sees it, so the result depends on none of them. Callers probe a Service's own
// ports, because a provider's firewall must admit those anyway.
func (m *Manager) ProbeAddress(ctx context.Context, to netip.AddrPort) (responds bool, err error) {
	err = m.inNode(func() error {
		route, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(to)) // sends nothing
		if err != nil {
			return errors.Join(ErrNoProbe, err)
		}
		defer route.Close()
		if route.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap() == to.Addr() {
			return ErrNoProbe
		}
		var markErr error
		dialer := net.Dialer{Control: func(_, _ string, c syscall.RawConn) error {
			err := c.Control(func(fd uintptr) { markErr = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_MAXSEG, probeMSS) })
			return errors.Join(err, markErr)
		}}
		conn, err := dialer.DialContext(ctx, "tcp", to.String())
		if responds = err == nil || errors.Is(err, unix.ECONNREFUSED); err == nil {
			return conn.Close()
		}
		return markErr
	})
	return responds, err
}

func isAddressProbe() nft.Rule {
	const optionMSS = 2
	return append(protocolIs(unix.IPPROTO_TCP), &expr.Exthdr{DestRegister: 8, Op: expr.ExthdrOpTcpopt, Type: optionMSS, Offset: 2, Len: 2}, equalsPort(probeMSS))
}

// sendProbes exempts this node's probes from DNAT.
func sendProbes() nft.Rule { return append(isAddressProbe(), &expr.Verdict{Kind: expr.VerdictAccept}) }

// MarkDirect is the packet mark of the node's own connections that skip its Service rules. With it, an
// agent whose rules lead only to servers that are gone reaches the owner of the cluster's VIP.
const MarkDirect = 0x20000000

func sendDirect() nft.Rule {
	return nft.Rule{&expr.Meta{Key: expr.MetaKeyMARK, Register: 8}, equals(nft.Native(MarkDirect)...), &expr.Verdict{Kind: expr.VerdictAccept}}
}

// resetProbes responds to other nodes' probes of this node's addresses.
func (r *rules) resetProbes() []nft.Rule {
	if r.noFIB {
		return nil
	}
	isLocal := nft.Rule{&expr.Fib{Register: 8, FlagDADDR: true, ResultADDRTYPE: true}, equals(nft.Native(unix.RTN_LOCAL)...)}
	return []nft.Rule{slices.Concat(isAddressProbe(), isLocal, service.Refuse())}
}
