package address

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"net"
	"net/netip"
	"os"
	"runtime"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/listing"
	"github.com/shepherd-project/shepherd/agent/network/nft"
)

// protocols are named in messages, by family.
var protocols = [...]string{nft.IPv4: "ARP", nft.IPv6: "neighbour discovery"}

// errNoLink is returned for an address of a network that this machine is not on.
var errNoLink = errors.New("no interface of this machine is in the VIP's subnet")

var errNoEthernet = errors.New("not Ethernet: the VIP cannot be announced")

// vipInterface is the interface in a VIP's subnet.
type vipInterface struct {
	link netlink.Link
	segment
	mac      macAddr
	ip       netip.Addr // the machine's own address on it
	up       bool
	loopback bool // it has no neighbours; only for a routed VIP
	assigned bool // the address is on one of the machine's interfaces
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

// links are the machine's interfaces with their addresses, at one moment.
type links struct {
	node      *netlink.Handle
	addresses []netlink.Addr
	byIndex   map[int]netlink.Link // filled on demand
}

func readLinks(node *netlink.Handle) (*links, error) {
	list, err := listing.AddressesOf(netlink.FAMILY_ALL, node, nil)
	if err != nil {
		return nil, fmt.Errorf("list addresses: %w", err)
	}
	return &links{node: node, addresses: list, byIndex: map[int]netlink.Link{}}, nil
}

// find returns the interface whose network has the address, the smallest one if
// there are several.
func (l *links) find(addr netip.Addr) (*vipInterface, error) {
	p, index, bits := &vipInterface{}, 0, 0
	for _, a := range l.addresses {
		ones, size := a.Mask.Size()
		switch {
		case a.IP.Equal(addr.AsSlice()):
			p.assigned = true
			if ones < size {
				return nil, errors.New("the address is already configured on this machine: remove it there, or choose another VIP")
			}
		case ones < size && ones > bits && a.Contains(addr.AsSlice()):
			index, bits = a.LinkIndex, ones
			ip, _ := netip.AddrFromSlice(a.IP)
			p.ip = ip.Unmap()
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
	p.link, p.segment = l.byIndex[index], segment{index, nft.FamilyOf(addr)}
	attrs := p.link.Attrs()
	if len(attrs.HardwareAddr) != len(p.mac) || attrs.Flags&net.FlagLoopback != 0 {
		return nil, fmt.Errorf("interface %s is %w", attrs.Name, errNoEthernet)
	}
	p.mac = macAddr(attrs.HardwareAddr)
	p.up = attrs.Flags&net.FlagUp != 0 && attrs.RawFlags&unix.IFF_LOWER_UP != 0
	return p, nil
}

// forever is the lifetime without an end: all bits are set.
const forever = min(math.MaxUint32, math.MaxInt)

// assign gives the interface the address, or renews its lifetime. The address is deprecated, because it moves:
// avahi and systemd-resolved then do not give it out for the machine's name, and the machine's own IPv6
// connections do not use it.
func assign(node *netlink.Handle, link netlink.Link, addr netip.Addr, life time.Duration) error {
	seconds := int(min(life/time.Second, math.MaxInt32))
	a := &netlink.Addr{IPNet: hostNet(addr), ValidLft: cmp.Or(seconds, forever), PreferedLft: 0}
	if addr.Is6() {
		a.Flags = unix.IFA_F_NODAD | unix.IFA_F_NOPREFIXROUTE // the claim has looked for duplicates already
	}
	if err := node.AddrReplace(link, a); err != nil {
		return fmt.Errorf("add the VIP to interface %s: %w", link.Attrs().Name, err)
	}
	return nil
}

// remove takes the address off every interface.
func remove(node *netlink.Handle, addr netip.Addr) error {
	list, err := listing.AddressesOf(netlink.FAMILY_ALL, node, nil)
	if err != nil {
		return fmt.Errorf("list addresses: %w", err)
	}
	for _, a := range list {
		if ones, size := a.Mask.Size(); ones < size || !a.IP.Equal(addr.AsSlice()) {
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

func hostNet(addr netip.Addr) *net.IPNet {
	return &net.IPNet{IP: addr.AsSlice(), Mask: net.CIDRMask(addr.BitLen(), addr.BitLen())}
}

// segment is one family on one interface.
type segment struct {
	index  int
	family nft.Family
}

// packetSocket is a socket for the ARP or neighbour discovery packets of a segment.
type packetSocket struct {
	*os.File
	mac macAddr
}

func (k *Keeper) openSocket(p *vipInterface) (l *packetSocket, err error) {
	err = k.inNode(func() error {
		fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
		if err != nil {
			return err
		}
		var protocol uint16 = unix.ETH_P_ARP
		if p.family == nft.IPv6 {
			protocol = unix.ETH_P_IPV6
			if err := unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: uint16(len(onlyDiscovery)), Filter: &onlyDiscovery[0]}); err != nil {
				return errors.Join(err, unix.Close(fd))
			}
		}
		protocol = protocol>>8 | protocol<<8 // in network order
		if err := unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: protocol, Ifindex: p.link.Attrs().Index}); err != nil {
			return errors.Join(err, unix.Close(fd))
		}
		l = &packetSocket{os.NewFile(uintptr(fd), "neighbours"), p.mac}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("listen to %s on interface %s: %w", protocols[p.family], p.link.Attrs().Name, err)
	}
	return l, nil
}

// inNode runs fn in the machine's network namespace.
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
