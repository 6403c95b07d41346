package machines

import (
	"errors"
	"fmt"
	"os/exec"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// newBootID covers the kernel's boot ID with a random one.
const newBootID = `id=$(mktemp); trap 'rm "$id"' EXIT; cd /proc/sys/kernel/random; cat uuid >"$id"; chmod 444 "$id"; mount --bind "$id" boot_id`

// PowerOn returns the next boot of a machine that was powered off: the same name and address, new
// namespaces, and another boot ID.
func (m *Machine) PowerOn() (*Machine, error) {
	<-m.Gone()
	// The kernel removes the old link too, but asynchronously.
	err := m.lab.sw.links(func(h *netlink.Handle) error {
		port, err := h.LinkByName(m.port)
		if err != nil {
			return err
		}
		return h.LinkDel(port)
	})
	if err != nil && !errors.As(err, &netlink.LinkNotFoundError{}) && !errors.Is(err, unix.ENODEV) {
		return nil, fmt.Errorf("remove the old link of machine %s: %w", m.Name, err)
	}
	next, err := m.lab.Add(m.Name, m.host)
	if err != nil {
		return nil, err
	}
	if err := next.Run(exec.Command("sh", "-ec", newBootID)); err != nil {
		return nil, fmt.Errorf("set the boot ID of machine %s: %w", m.Name, err)
	}
	return next, nil
}
