package network

import (
	"errors"
	"fmt"
	"net/netip"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/nft"
)

// flushFlows deletes all conntrack entries from and to an address.
//
// Invariant: a new pod inherits no connection of its address's previous pod. NetworkPolicies accept
// replies unchecked, so an old entry would bypass them. Manager.allocate therefore calls this before the
// pod is connected.
func (m *Manager) flushFlows(ip netip.Addr) error {
	c, err := netlink.Dial(unix.NETLINK_NETFILTER, &netlink.Config{NetNS: m.nodeFD()})
	if errors.Is(err, unix.EPROTONOSUPPORT) {
		return nil // a kernel without netfilter keeps none
	}
	if err != nil {
		return fmt.Errorf("open conntrack: %w", err)
	}
	defer c.Close()
	if ip.Is4() && flushByFilter(c, ip) == nil {
		return nil
	}
	return flushByListing(c, ip)
}

// flowSides are the two directions of a connection, with the attributes that filter by them.
var flowSides = []struct{ tuple, flags uint16 }{{flowOriginal, filterOriginal}, {flowReply, filterReply}}

// flushByFilter has the kernel delete the entries of an IPv4 address. That skips the empty buckets of the
// table, whereas a listing locks each one, and takes milliseconds. Kernels before 6.12 reject the request.
func flushByFilter(c *netlink.Conn, ip netip.Addr) error {
	for _, side := range flowSides {
		_, err := c.Execute(netlink.Message{
			Header: netlink.Header{Type: flowDelete, Flags: netlink.Request | netlink.Acknowledge},
			Data:   append([]byte{unix.AF_INET, 0, 0, 0}, filterFrom(ip, side.tuple, side.flags)...),
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// flushByListing lists the entries of an address, and deletes them one by one.
func flushByListing(c *netlink.Conn, ip netip.Addr) error {
	var old []netlink.Message
	for _, side := range flowSides {
		err := listFlows(c, nft.FamilyOf(ip).Number(), filterFrom(ip, side.tuple, side.flags), func(data []byte) {
			if f, ok := parseFlow(data); ok && (f.client.IP == ip || f.target.IP == ip) {
				old = append(old, f.deletion())
			}
		})
		if err != nil {
			return fmt.Errorf("list conntrack entries: %w", err)
		}
		if ip.Is6() {
			break // all were listed
		}
	}
	return deleteFlows(c, old)
}

// filterFrom has the kernel select the connections in which one side is this address. Its
// filter inverts the comparison of IPv6 addresses, so callers have to compare those themselves.
func filterFrom(ip netip.Addr, side, flags uint16) []byte {
	if ip.Is6() {
		return nil
	}
	e := netlink.NewAttributeEncoder()
	e.Nested(side, func(e *netlink.AttributeEncoder) error {
		e.Nested(tupleIP, func(e *netlink.AttributeEncoder) error {
			e.Bytes(ipSource, ip.AsSlice())
			return nil
		})
		return nil
	})
	e.Nested(flowFilter, func(e *netlink.AttributeEncoder) error {
		e.Uint32(flags, bySource)
		return nil
	})
	data, _ := e.Encode() // it only fails by what the functions above return
	return data
}
