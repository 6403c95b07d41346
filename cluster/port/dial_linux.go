package port

import (
	"errors"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// retransmitTimeout ends a connection on which the peer acknowledges nothing. Keep-alive covers
// only idle connections, and Linux would retransmit for 15 minutes.
const retransmitTimeout = 10 * time.Second

func limitRetransmission(_, _ string, conn syscall.RawConn) error {
	var set error
	err := conn.Control(func(fd uintptr) {
		set = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(retransmitTimeout.Milliseconds()))
	})
	return errors.Join(err, set)
}
