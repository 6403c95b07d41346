package machine

import (
	"context"
	"math/rand/v2"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/shepherd-project/shepherd/cluster/simnet"
	"github.com/shepherd-project/shepherd/scripts/sim/internal/disk"
	"github.com/shepherd-project/shepherd/scripts/sim/internal/rt"
	"github.com/shepherd-project/shepherd/scripts/sim/internal/trace"
)

// preemptEvery is how many locks a process takes, on average, between two preemptions.
const preemptEvery = 32

// Desk is the address of all goroutines outside a process.
var Desk = netip.MustParseAddr("10.0.9.1")

// Network connects machines. There is one in a program: it replaces dialing and listening in package net.
type Network struct {
	sim        *simnet.Net
	trace      *trace.Trace
	dir, hosts string
	machines   []*Machine
	faults     []*Link
	dialed     []*conn // those that are open
	lastPort   uint16
}

// Link is a fault of one direction between two addresses.
type Link struct {
	From, To netip.Addr
	// Delay is added to each packet. Refuse rejects connections to that port. Without either, packets are dropped.
	Delay  time.Duration
	Refuse uint16
}

// NewNetwork takes over the system calls and connections of the program. The disks are below dir.
// There is no DNS: hosts is each machine's /etc/hosts.
func NewNetwork(seed int64, dir, hosts string, t *trace.Trace) *Network {
	n := &Network{sim: simnet.New(seed), trace: t, dir: dir, hosts: hosts}
	rt.SetNetwork(n.dial, n.listen)
	rt.SetHandler(handle)
	rt.SetPreempt(preemptEvery, preempt)
	return n
}

// Add returns a new machine that is on.
func (n *Network) Add(name string, ip netip.Addr) (*Machine, error) {
	d, err := disk.New(filepath.Join(n.dir, name), n.hosts)
	if err != nil {
		return nil, err
	}
	m := &Machine{Name: name, IP: ip, Disk: d, net: n}
	n.machines = append(n.machines, m)
	m.PowerOn()
	return m, nil
}

// Break adds faults, and returns a function that removes them.
func (n *Network) Break(links ...*Link) (heal func()) {
	n.faults = append(n.faults, links...)
	n.configure()
	return func() {
		n.faults = slices.DeleteFunc(slices.Clone(n.faults), func(l *Link) bool { return slices.Contains(links, l) })
		n.configure()
	}
}

// Addresses returns those of all machines, and the desk.
func (n *Network) Addresses() []netip.Addr {
	all := []netip.Addr{Desk}
	for _, m := range n.machines {
		all = append(all, m.IP)
	}
	return all
}

// configure makes simnet follow the faults and the machines' power.
func (n *Network) configure() {
	n.sim.Heal()
	for _, l := range n.faults {
		switch from, to := l.From.String(), l.To.String(); {
		case l.Delay > 0:
			n.sim.Slow(from, to, l.Delay)
		case l.Refuse > 0:
			n.sim.Refuse(strconv.Itoa(int(l.Refuse)), from, to)
		default:
			n.sim.Block(from, to, true)
		}
	}
	var all []string
	for _, ip := range n.Addresses() {
		all = append(all, ip.String())
	}
	for _, m := range n.machines {
		if !m.on {
			n.sim.Isolate(m.IP.String(), all, true)
		}
	}
}

// attach gives a machine a network stack without connections.
func (n *Network) attach(m *Machine) {
	n.dialed = slices.DeleteFunc(n.dialed, func(c *conn) bool { return c.local.Addr() == m.IP })
	n.sim.Crash(m.IP.String())
	n.sim.Listen("kernel", m.IP.String()) // simnet lets only a host that listens dial
	n.configure()
}

func (n *Network) detach(m *Machine) {
	n.configure()
	n.sim.Crash(m.IP.String())
	n.sim.Crash(m.unixHost())
}

// Ping returns the round-trip time to a machine's kernel, or false if there is no reply.
func (n *Network) Ping(from, to netip.Addr) (time.Duration, bool) {
	rtt := 500 * time.Microsecond
	for _, l := range n.faults {
		if l.From == from && l.To == to || l.From == to && l.To == from {
			if l.Delay == 0 && l.Refuse == 0 {
				return 0, false
			}
			rtt += l.Delay
		}
	}
	return rtt, slices.ContainsFunc(n.machines, func(m *Machine) bool { return m.IP == to && m.on })
}

func localIP() netip.Addr {
	if p := current(); p != nil {
		return p.machine.IP
	}
	return Desk
}

func (n *Network) dial(ctx context.Context, network, address string) (net.Conn, error) {
	if p := current(); p != nil && network == "unix" {
		return p.machine.dialUnix(ctx, address)
	}
	to, err := netip.ParseAddrPort(address)
	if err != nil || network != "tcp" {
		return nil, &net.OpError{Op: "dial", Net: network, Err: syscall.ENETUNREACH}
	}
	from := localIP()
	c, err := n.sim.Dial(ctx, strconv.Itoa(int(to.Port())), from.String(), to.Addr().String())
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Addr: net.TCPAddrFromAddrPort(to), Err: err}
	}
	dialed := &conn{Conn: c, network: n, local: n.ephemeral(from), remote: to, dialer: current()}
	n.dialed = append(n.dialed, dialed)
	return dialed, nil
}

// Reset resets one connection between a machine and another one, as a firewall that loses its state
// does. What the dialer has sent still arrives, perhaps after what it sends on its next connection.
func (n *Network) Reset(ip netip.Addr) {
	open := slices.DeleteFunc(slices.Clone(n.dialed), func(c *conn) bool {
		return c.local.Addr() == Desk || c.local.Addr() != ip && c.remote.Addr() != ip
	})
	if len(open) > 0 {
		c := open[rand.N(len(open))]
		c.reset = true
		_ = c.Close() // it never fails
	}
}

func (n *Network) ephemeral(ip netip.Addr) netip.AddrPort {
	n.lastPort++
	return netip.AddrPortFrom(ip, 1<<15|n.lastPort)
}

func (n *Network) listen(network, address string) (net.Listener, error) {
	if p := current(); p != nil && network == "unix" {
		return p.machine.listenUnix(address)
	}
	at, err := netip.ParseAddrPort(address)
	if err != nil || network != "tcp" || at.Addr() != localIP() {
		return nil, &net.OpError{Op: "listen", Net: network, Err: syscall.EADDRNOTAVAIL}
	}
	return &listener{n.sim.Listen(strconv.Itoa(int(at.Port())), at.Addr().String()), n, at}, nil
}
