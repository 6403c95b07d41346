package network

import (
	"cmp"
	"fmt"
	"net"
	"slices"

	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/nft"
)

const minMTU, defaultMTU, maxMTU = 576, 1500, 65535

func (m *Manager) podMTU() int {
	mtu := cmp.Or(m.cfg.MTU, int(m.foundMTU.Load()), defaultMTU)
	if m.HasIPv6() {
		return max(mtu, minMTU6)
	}
	return mtu
}

// findMTU takes the smallest MTU of the uplink and of the paths to other nodes.
func (m *Manager) findMTU(node *netlink.Handle, paths []*path) error {
	var mtus []int
	for _, p := range paths {
		if p.mtu > 0 {
			mtus = append(mtus, p.mtu)
		}
	}
	// A lookup for any public address follows routing rules, as those of a VPN. Nothing is sent.
	// It fails on a machine without a default route.
	for _, s := range m.stacks() {
		routes, err := node.RouteGet([...]net.IP{net.IPv4(1, 0, 0, 0), net.ParseIP("2000::")}[s.family])
		if err != nil || len(routes) == 0 || s == m.v6 && !m.HasIPv6() {
			continue
		}
		link, err := node.LinkByIndex(routes[0].LinkIndex)
		if err != nil {
			return fmt.Errorf("MTU of the uplink: %w", err)
		}
		mtus = append(mtus, link.Attrs().MTU, cmp.Or(routes[0].MTU, maxMTU))
	}
	if len(mtus) == 0 {
		return nil
	}
	was := m.podMTU()
	m.foundMTU.Store(int32(min(max(slices.Min(mtus), minMTU), maxMTU)))
	if now := m.podMTU(); now != was {
		m.logger.Info("pod MTU adjusted to the network", "mtu", now)
	}
	return nil
}

// clampMSS fits the TCP connections of pods to any further interface with a smaller MTU.
func clampMSS() nft.Rule {
	const flagsAt, syn, optionMSS = 13, 0x02, 2
	return slices.Concat(linkIs(expr.MetaKeyIIFNAME, linkPrefix), protocolIs(unix.IPPROTO_TCP), nft.Rule{
		&expr.Payload{DestRegister: 8, Base: expr.PayloadBaseTransportHeader, Offset: flagsAt, Len: 1},
		&expr.Bitwise{SourceRegister: 8, DestRegister: 8, Len: 1, Mask: []byte{syn}, Xor: []byte{0}}, equals(syn),
		&expr.Rt{Register: 8, Key: expr.RtTCPMSS},
		&expr.Byteorder{SourceRegister: 8, DestRegister: 8, Op: expr.ByteorderHton, Len: 2, Size: 2},
		&expr.Exthdr{SourceRegister: 8, Op: expr.ExthdrOpTcpopt, Type: optionMSS, Offset: 2, Len: 2},
	})
}
