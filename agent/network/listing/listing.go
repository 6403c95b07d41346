// Package listing makes consistent netlink dumps of links, addresses and routes.
package listing

import (
	"errors"

	"github.com/vishvananda/netlink"
)

// maxAttempts limits the retries of a dump. One takes far less than the time between two changes, even
// while many pods start.
const maxAttempts = 20

// Whole retries a dump that a concurrent change has interrupted, because it may lack unchanged entries. It
// returns netlink.ErrDumpInterrupted if all attempts are interrupted.
func Whole[T any](list func() ([]T, error)) (all []T, err error) {
	for range maxAttempts {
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
