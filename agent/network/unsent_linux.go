package network

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// Unsent returns how many bytes a pod has written to TCP sockets that their peers have not acknowledged yet. The
// pod's kernel goes on sending them after its processes have ended, until RemovePod.
func (m *Manager) Unsent(uid string) (total int64, err error) {
	path := m.netnsPath(uid)
	if len(m.PodIPs(uid)) == 0 || !isNetNS(path) {
		return 0, nil
	}
	ns, err := netns.GetFromPath(path)
	if err != nil {
		return 0, fmt.Errorf("network namespace of pod %s: %w", uid, err)
	}
	defer ns.Close()
	err = inNetNS(ns, func() error {
		if open, err := hasTCPSockets(); err != nil || !open {
			return err // a listing walks the sockets of the whole machine
		}
		for _, file := range []string{"tcp", "tcp6"} {
			listing, err := os.ReadFile("/proc/thread-self/net/" + file)
			if errors.Is(err, fs.ErrNotExist) && file == "tcp6" {
				continue // a kernel without IPv6
			}
			if err != nil {
				return err
			}
			sum, err := sumUnsent(string(listing))
			if err != nil {
				return err
			}
			total += sum
		}
		sum, err := unsentByMPTCP()
		total += sum
		return err
	})
	if err != nil {
		return 0, fmt.Errorf("list the sockets of pod %s: %w", uid, err)
	}
	return total, nil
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
