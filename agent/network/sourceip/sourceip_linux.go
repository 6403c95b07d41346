// Package sourceip finds the address by which other machines can know this one.
package sourceip

import (
	"errors"
	"net"
	"net/netip"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// preferPublic is IPV6_PREFER_SRC_PUBLIC of RFC 5014.
const preferPublic = 2

// Towards returns this machine's address on the route to HOST:PORT. It prefers a stable IPv6 address to
// a temporary one, which expires within days. network is udp, udp4 or udp6. Nothing is sent but DNS queries.
func Towards(network, address string) (netip.Addr, error) {
	dialer := net.Dialer{Timeout: 5 * time.Second, Control: func(network, _ string, c syscall.RawConn) error {
		if network != "udp6" {
			return nil
		}
		var refused error
		err := c.Control(func(fd uintptr) {
			refused = unix.SetsockoptInt(int(fd), unix.IPPROTO_IPV6, unix.IPV6_ADDR_PREFERENCES, preferPublic)
		})
		return errors.Join(err, refused)
	}}
	conn, err := dialer.Dial(network, address)
	if err != nil {
		return netip.Addr{}, err
	}
	return conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap().WithZone(""), conn.Close()
}
