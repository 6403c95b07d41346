//go:build !linux

package port

import "syscall"

// limitRetransmission does nothing: servers run only on Linux.
func limitRetransmission(_, _ string, _ syscall.RawConn) error { return nil }
