package network

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/agent/network/service"
)

// HostPort is a port of the node that leads to a pod.
type HostPort struct {
	// IP is the node's address; 0.0.0.0 and :: mean each of their family, the zero value each of both.
	IP       netip.Addr `json:"ip"`
	Protocol uint8      `json:"protocol"` // of IP
	Port     uint16     `json:"port"`
	PodPort  uint16     `json:"podPort"`
}

// ErrPortTaken is returned for a host port that a program of the node uses, which
// a pod must not take over.
var ErrPortTaken = errors.New("the port is in use on the node, or the node does not have this IP")

// Serves reports whether the port is open in the family of an address.
func (h HostPort) Serves(ip netip.Addr) bool { return !h.IP.IsValid() || h.IP.Is4() == ip.Is4() }

// To returns the port as it leads to one of the pod's addresses.
func (h HostPort) To(pod netip.Addr) service.HostPort {
	return service.HostPort{IP: h.IP, Protocol: h.Protocol, Port: h.Port, Pod: service.TargetAt(pod, h.PodPort)}
}

// checkPorts checks that host ports are free. The caller is in the node's namespace. A wildcard port is
// tried only on global addresses, so a resolver on loopback is no conflict.
func checkPorts(stacks []*stack, ports []HostPort) error {
	if len(stacks) == 0 {
		return nil // the pod gets no address either
	}
	served := func(ip netip.Addr) bool {
		return slices.ContainsFunc(stacks, func(s *stack) bool { return s.family.Has(ip) })
	}
	for _, p := range ports {
		if p.IP.IsValid() && !served(p.IP) {
			return fmt.Errorf("host port %s: the node has no %s pod CIDR; remove hostIP or change it", netip.AddrPortFrom(p.IP, p.Port), nft.FamilyOf(p.IP))
		}
		addresses := []netip.Addr{p.IP}
		if !p.IP.IsValid() || p.IP.IsUnspecified() {
			addresses = nil
			list, err := net.InterfaceAddrs()
			if err != nil {
				return fmt.Errorf("list addresses: %w", err)
			}
			for _, a := range list {
				if n, err := netip.ParsePrefix(a.String()); err == nil && served(n.Addr()) && p.Serves(n.Addr()) && n.Addr().IsGlobalUnicast() {
					addresses = append(addresses, n.Addr())
				}
			}
		} else if p.IP == netip.IPv6Loopback() {
			return fmt.Errorf("host port %s: the kernel cannot forward from ::1; use another hostIP", netip.AddrPortFrom(p.IP, p.Port))
		}
		for _, ip := range addresses {
			// An IPv6 address cannot be bound while it is tentative, and then nothing listens there.
			err := tryPort(p.Protocol, netip.AddrPortFrom(ip, p.Port).String())
			if tentative := ip != p.IP && errors.Is(err, unix.EADDRNOTAVAIL); err != nil && !tentative {
				return fmt.Errorf("host port %s: %w: %w", netip.AddrPortFrom(ip, p.Port), ErrPortTaken, err)
			}
		}
	}
	return nil
}

// withLocalhost opens each wildcard port at 127.0.0.1 too, unless a program of the node listens there: a pod must
// not take over a local resolver, or the agent's API proxy. The caller is in the node's namespace.
func withLocalhost(ports []HostPort) []HostPort {
	all := slices.Clone(ports)
	for _, p := range ports {
		wildcard := !p.IP.IsValid() || p.IP == netip.IPv4Unspecified()
		if wildcard && tryPort(p.Protocol, netip.AddrPortFrom(localhost, p.Port).String()) == nil {
			p.IP = localhost
			all = append(all, p)
		}
	}
	return all
}

func tryPort(protocol uint8, address string) error {
	switch protocol {
	case unix.IPPROTO_TCP:
		l, err := net.Listen("tcp", address)
		if err != nil {
			return err
		}
		return l.Close()
	case unix.IPPROTO_UDP:
		c, err := net.ListenPacket("udp", address)
		if err != nil {
			return err
		}
		return c.Close()
	}
	return nil // an SCTP socket would load the kernel module
}
