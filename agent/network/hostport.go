package network

import (
	"errors"
	"fmt"
	"net"
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/service"
)

// HostPort is a port of the node that leads to a pod.
type HostPort struct {
	// IP is the node's address; the zero value and 0.0.0.0 mean each of them.
	IP       netip.Addr `json:"ip"`
	Protocol uint8      `json:"protocol"` // of IP
	Port     uint16     `json:"port"`
	PodPort  uint16     `json:"podPort"`
}

// ErrPortTaken is returned for a host port that a program of the node uses, which
// a pod must not take over.
var ErrPortTaken = errors.New("the port is in use on the node, or the node does not have this IP")

func (h HostPort) address() (ip service.IP) {
	if h.IP.Is4() {
		ip = h.IP.As4()
	}
	return ip
}

// checkPorts is for the node's namespace. A port on all addresses is tried on
// those that others reach: a resolver on the loopback address is in nobody's way.
func checkPorts(ports []HostPort) error {
	for _, p := range ports {
		addresses := []netip.Addr{p.IP}
		if !p.IP.IsValid() || p.IP.IsUnspecified() {
			addresses = nil
			list, err := net.InterfaceAddrs()
			if err != nil {
				return fmt.Errorf("list addresses: %w", err)
			}
			for _, a := range list {
				if n, err := netip.ParsePrefix(a.String()); err == nil && n.Addr().Is4() && n.Addr().IsGlobalUnicast() {
					addresses = append(addresses, n.Addr())
				}
			}
		}
		for _, ip := range addresses {
			if err := tryPort(p.Protocol, netip.AddrPortFrom(ip, p.Port).String()); err != nil {
				return fmt.Errorf("host port %s: %w: %w", netip.AddrPortFrom(ip, p.Port), ErrPortTaken, err)
			}
		}
	}
	return nil
}

func tryPort(protocol uint8, address string) error {
	switch protocol {
	case unix.IPPROTO_TCP:
		l, err := net.Listen("tcp4", address)
		if err != nil {
			return err
		}
		return l.Close()
	case unix.IPPROTO_UDP:
		c, err := net.ListenPacket("udp4", address)
		if err != nil {
			return err
		}
		return c.Close()
	}
	return nil // to ask for SCTP would load its module
}
