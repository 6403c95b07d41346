// Package listing asks the kernel for whole lists of links, addresses and routes.
package listing

import (
	"errors"

	"github.com/vishvananda/netlink"
)

// tries is how often a list is asked for. Each one takes far less than the time between two
// changes, also while many pods start.
const tries = 20

// Whole asks again if something changed while the kernel told the list: it may lack what was
// there all the time. The error is netlink.ErrDumpInterrupted if that does not end.
func Whole[T any](list func() ([]T, error)) (all []T, err error) {
	for range tries {
		if all, err = list(); !errors.Is(err, netlink.ErrDumpInterrupted) {
			break
		}
	}
	return all, err
}

// Addresses are the IPv4 addresses of a link, or of all links if it is nil.
func Addresses(node *netlink.Handle, link netlink.Link) ([]netlink.Addr, error) {
	return AddressesOf(netlink.FAMILY_V4, node, link)
}

// AddressesOf is Addresses for a family of package netlink.
func AddressesOf(family int, node *netlink.Handle, link netlink.Link) ([]netlink.Addr, error) {
	return Whole(func() ([]netlink.Addr, error) { return node.AddrList(link, family) })
}
