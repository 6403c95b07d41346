package runtime

import (
	"context"
	"fmt"
	"net"
	"strconv"
)

// Dial connects to a TCP port of the pod, on the loopback device that its containers
// share, or else on its own address.
func (r *Runtime) Dial(ctx context.Context, podUID string, port uint16) (conn net.Conn, err error) {
	p, err := r.get(podUID)
	if err != nil {
		return nil, err
	}
	l, err := p.alive()
	if err != nil {
		return nil, err
	}
	err = l.process.among(func() error {
		var first error
		for host := range localAddresses { // addresses, which need no resolver of the machine
			var d net.Dialer
			c, err := d.DialContext(ctx, "tcp", net.JoinHostPort(host, strconv.Itoa(int(port))))
			if err == nil {
				conn = c
				return nil
			}
			if first == nil {
				first = err
			}
		}
		return first
	})
	if err != nil {
		return nil, fmt.Errorf("connect to the pod: %w", err)
	}
	return conn, nil
}

// localAddresses yields the loopback addresses, then the other addresses of the calling
// thread's network namespace: a webhook may listen on its pod IP only.
func localAddresses(yield func(string) bool) {
	if !yield("127.0.0.1") || !yield("::1") {
		return
	}
	all, _ := net.InterfaceAddrs() // without them, Dial reports why loopback failed
	for _, addr := range all {
		if n, ok := addr.(*net.IPNet); ok && (n.IP.To4() != nil || n.IP.IsGlobalUnicast()) && !n.IP.IsLoopback() && !yield(n.IP.String()) {
			return
		}
	}
}
