// Package tcpsockets reads the state of the TCP sockets in the calling thread's network namespace.
package tcpsockets

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// Any reports whether there are sockets. It reads only two counters. A closed socket counts until its FIN is acknowledged.
func Any() (bool, error) {
	for file, none := range map[string]string{"sockstat": "TCP: inuse 0", "sockstat6": "TCP6: inuse 0"} {
		text, err := os.ReadFile("/proc/thread-self/net/" + file)
		if errors.Is(err, fs.ErrNotExist) && file == "sockstat6" {
			continue // a kernel without IPv6
		}
		if err != nil {
			return false, fmt.Errorf("count the pod's sockets: %w", err)
		}
		if !strings.Contains(string(text), none) {
			return true, nil
		}
	}
	return false, nil
}

// Unsent returns how many bytes the sockets have taken that their peers have not acknowledged yet.
func Unsent() (total int64, err error) {
	if open, err := Any(); err != nil || !open {
		return 0, err // a listing walks the sockets of the whole machine
	}
	for _, file := range []string{"tcp", "tcp6"} {
		listing, err := os.ReadFile("/proc/thread-self/net/" + file)
		if errors.Is(err, fs.ErrNotExist) && file == "tcp6" {
			continue // a kernel without IPv6
		}
		if err != nil {
			return 0, err
		}
		sum, err := sumUnsent(string(listing))
		if err != nil {
			return 0, err
		}
		total += sum
	}
	sum, err := unsentByMPTCP()
	return total + sum, err
}

// sumUnsent adds up the send queues of /proc/net/tcp; see proc_net_tcp.rst in the kernel's documentation.
func sumUnsent(listing string) (total int64, err error) {
	const zeroWindowTimer = 4
	_, sockets, _ := strings.Cut(listing, "\n") // the heading
	for line := range strings.Lines(sockets) {
		var skipped string
		var state, queued, received, timer uint32
		_, err := fmt.Sscanf(line, "%s %s %s %x %x:%x %x:", &skipped, &skipped, &skipped, &state, &queued, &received, &timer)
		if err != nil {
			return 0, fmt.Errorf("line %q: %w", line, err)
		}
		switch state {
		case unix.BPF_TCP_ESTABLISHED, unix.BPF_TCP_CLOSE_WAIT:
			total += int64(queued)
		case unix.BPF_TCP_FIN_WAIT1, unix.BPF_TCP_CLOSING, unix.BPF_TCP_LAST_ACK:
			// The FIN takes one number. It counts only while it waits for a slow reader, and not for a dead peer.
			if queued > 1 || timer == zeroWindowTimer {
				total += int64(queued)
			}
		}
	}
	return total, nil
}
