package network

import (
	"context"
	"fmt"
	"net/netip"
	"os"

	"golang.org/x/sys/unix"
)

// AddPodIn is AddPod with the network namespace at source, such as one that the pod's user namespace
// owns. It replaces another one that the pod has; the address stays.
func (m *Manager) AddPodIn(ctx context.Context, uid, source string, ports ...HostPort) (netnsPath string, ip netip.Addr, err error) {
	return m.addPod(ctx, uid, ports, func(path string) error {
		theirs, err := os.Stat(source)
		if err != nil {
			return err
		}
		if ours, err := os.Stat(path); err == nil && os.SameFile(ours, theirs) {
			return nil
		}
		if err := m.disconnect(ctx, uid); err != nil {
			return err
		}
		if err := removeNetNS(path); err != nil {
			return err
		}
		if err := os.WriteFile(path, nil, 0o400); err != nil {
			return err
		}
		if err := unix.Mount(source, path, "", unix.MS_BIND, ""); err != nil {
			return fmt.Errorf("bind %s: %w", source, err)
		}
		return nil
	})
}
