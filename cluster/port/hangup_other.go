//go:build !linux

package port

import "net"

// hasHungUp is false: servers run only on Linux.
func hasHungUp(net.Conn) bool { return false }
