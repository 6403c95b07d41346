package address

import (
	"slices"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// avahi gives out each global address of an interface for the machine's name, except the deprecated ones.
func TestVIPIsDeprecated(t *testing.T) {
	t.Parallel()
	m := newLAN(t).plug(t, "a")
	m.eth(t, func(h *netlink.Handle, eth netlink.Link) error {
		if err := h.AddrAdd(eth, &netlink.Addr{IPNet: hostNet(shared)}); err != nil { // as an earlier release has left it
			return err
		}
		for _, life := range []time.Duration{time.Hour, 0} {
			if err := assign(h, eth, shared, life); err != nil {
				return err
			}
			list, err := h.AddrList(eth, netlink.FAMILY_V4)
			if err != nil {
				return err
			}
			i := slices.IndexFunc(list, func(a netlink.Addr) bool { return a.IP.Equal(shared.AsSlice()) })
			if i < 0 || list[i].Flags&unix.IFA_F_DEPRECATED == 0 || (list[i].Flags&unix.IFA_F_PERMANENT != 0) != (life == 0) {
				t.Errorf("with the lifetime %v, the addresses are %#v", life, list)
			}
		}
		return nil
	})
}
