package address

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"runtime"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/listing"
)

// errNoLink is returned for an address of a network that this machine is not on.
var errNoLink = errors.New("no interface of this machine is in the VIP's subnet")

// place is the interface for an address.
type place struct {
	link  netlink.Link
	own   hardware
	ip    netip.Addr // the machine's own one there
	up    bool
	there bool // the address is on one of the machine's interfaces
}

func (k *Keeper) handle() (*netlink.Handle, error) {
	ns := netns.None()
	if k.node != nil {
		ns = *k.node
	}
	h, err := netlink.NewHandleAt(ns, unix.NETLINK_ROUTE)
	if err != nil {
		return nil, fmt.Errorf("netlink: %w", err)
	}
	return h, nil
}

// links are the machine's interfaces with their IPv4 addresses, at one moment.
type links struct {
	node      *netlink.Handle
	addresses []netlink.Addr
	byIndex   map[int]netlink.Link // as far as they were asked for
}

func readLinks(node *netlink.Handle) (*links, error) {
	list, err := listing.Addresses(node, nil)
	if err != nil {
		return nil, fmt.Errorf("list addresses: %w", err)
	}
	return &links{node: node, addresses: list, byIndex: map[int]netlink.Link{}}, nil
}

// find returns the interface whose network has the address, the smallest one if
// there are several.
func (l *links) find(addr netip.Addr) (*place, error) {
	p, index, bits := &place{}, 0, 0
	for _, a := range l.addresses {
		ones, _ := a.Mask.Size()
		switch {
		case a.IP.Equal(addr.AsSlice()):
			p.there = true
			if ones < 32 {
				return nil, errors.New("the address is already configured on this machine: remove it there, or choose another VIP")
			}
		case ones < 32 && ones > bits && a.Contains(addr.AsSlice()):
			index, bits = a.LinkIndex, ones
			p.ip, _ = netip.AddrFromSlice(a.IP.To4())
		}
	}
	if index == 0 {
		return nil, errNoLink
	}
	if l.byIndex[index] == nil {
		link, err := l.node.LinkByIndex(index)
		if err != nil {
			return nil, fmt.Errorf("interface %d: %w", index, err)
		}
		l.byIndex[index] = link
	}
	p.link = l.byIndex[index]
	attrs := p.link.Attrs()
	if len(attrs.HardwareAddr) != len(p.own) || attrs.Flags&net.FlagLoopback != 0 {
		return nil, fmt.Errorf("interface %s is not Ethernet: the VIP cannot be announced with ARP", attrs.Name)
	}
	p.own = hardware(attrs.HardwareAddr)
	p.up = attrs.Flags&net.FlagUp != 0 && attrs.RawFlags&unix.IFF_LOWER_UP != 0
	return p, nil
}

// put gives the interface the address, or renews its lifetime.
func put(node *netlink.Handle, link netlink.Link, addr netip.Addr, life time.Duration) error {
	seconds := int(life / time.Second)
	err := node.AddrReplace(link, &netlink.Addr{IPNet: one(addr), ValidLft: seconds, PreferedLft: seconds})
	if err != nil {
		return fmt.Errorf("add the VIP to interface %s: %w", link.Attrs().Name, err)
	}
	return nil
}

// remove takes the address off every interface.
func remove(node *netlink.Handle, addr netip.Addr) error {
	list, err := listing.Addresses(node, nil)
	if err != nil {
		return fmt.Errorf("list addresses: %w", err)
	}
	for _, a := range list {
		if ones, _ := a.Mask.Size(); ones < 32 || !a.IP.Equal(addr.AsSlice()) {
			continue
		}
		link, err := node.LinkByIndex(a.LinkIndex)
		if err == nil {
			err = node.AddrDel(link, &a)
		}
		if err != nil && !errors.Is(err, unix.EADDRNOTAVAIL) && !errors.Is(err, unix.ENODEV) {
			return fmt.Errorf("remove %s from interface %d: %w", addr, a.LinkIndex, err)
		}
	}
	return nil
}

func one(addr netip.Addr) *net.IPNet {
	return &net.IPNet{IP: addr.AsSlice(), Mask: net.CIDRMask(32, 32)}
}

// line is a socket for the ARP packets of one interface.
type line struct {
	*os.File
	own hardware
}

func (k *Keeper) openLine(p *place) (l *line, err error) {
	err = k.inNode(func() error {
		fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
		if err != nil {
			return err
		}
		const protocol = unix.ETH_P_ARP>>8 | unix.ETH_P_ARP&0xff<<8 // in network order
		if err := unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: protocol, Ifindex: p.link.Attrs().Index}); err != nil {
			return errors.Join(err, unix.Close(fd))
		}
		l = &line{os.NewFile(uintptr(fd), "arp"), p.own}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("listen to ARP on interface %s: %w", p.link.Attrs().Name, err)
	}
	return l, nil
}

// inNode runs fn where the machine's interfaces are.
func (k *Keeper) inNode(fn func() error) error {
	if k.node == nil {
		return fn()
	}
	errs := make(chan error, 1)
	go func() {
		runtime.LockOSThread() // the thread ends with the goroutine
		if err := unix.Setns(int(*k.node), unix.CLONE_NEWNET); err != nil {
			errs <- fmt.Errorf("enter network namespace: %w", err)
			return
		}
		errs <- fn()
	}()
	return <-errs
}
