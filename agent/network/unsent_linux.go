package network

import (
	"fmt"

	"github.com/vishvananda/netns"

	"github.com/shepherd-project/shepherd/agent/network/internal/tcpsockets"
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
	err = inNetNS(ns, func() (err error) {
		total, err = tcpsockets.Unsent()
		return err
	})
	if err != nil {
		return 0, fmt.Errorf("list the sockets of pod %s: %w", uid, err)
	}
	return total, nil
}
