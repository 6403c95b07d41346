package port

import (
	"crypto/tls"
	"net"
	"net/netip"
)

// SetInside tells the port the addresses of pods and nodes. Until then, each client may be a pod. It is only asked while the CA has a bridge.
func (p *Port) SetInside(isInside func(netip.Addr) bool) { p.inside.Store(&isInside) }

// isInside also knows the addresses from which agents connect. Behind a NAT or with a second network, their Nodes lack those.
func (p *Port) isInside(hello *tls.ClientHelloInfo) bool {
	ip, isInside := remoteIP(hello.Conn), p.inside.Load()
	if isInside == nil {
		return true
	}
	for _, agent := range p.agentIPs.Range {
		if agent == ip {
			return true
		}
	}
	return (*isInside)(ip)
}

// remoteIP is the zero value for a connection that has none.
func remoteIP(conn net.Conn) netip.Addr {
	address, _ := netip.ParseAddrPort(conn.RemoteAddr().String())
	return address.Addr().Unmap().WithZone("")
}
