package address

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// TestMain runs the tests in a network namespace of their own, so that even a
// killed run leaves nothing behind.
func TestMain(m *testing.M) {
	testenv.Isolated(syscall.CLONE_NEWNET)
	m.Run()
}

var shared = netip.MustParseAddr("192.0.2.100")

// lan is a switch with machines on it.
type lan struct {
	ns netns.NsHandle
	n  int
}

func newLAN(t *testing.T) *lan {
	t.Helper()
	testenv.Root(t)
	l := &lan{ns: newNS(t)}
	l.do(t, func(h *netlink.Handle) error {
		bridge := &netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: "switch"}}
		return errors.Join(h.LinkAdd(bridge), h.LinkSetUp(bridge))
	})
	return l
}

func (l *lan) do(t *testing.T, fn func(*netlink.Handle) error) { t.Helper(); with(t, l.ns, fn) }

func with(t *testing.T, ns netns.NsHandle, fn func(*netlink.Handle) error) {
	t.Helper()
	h, err := netlink.NewHandleAt(ns, unix.NETLINK_ROUTE)
	if err == nil {
		defer h.Close()
		err = fn(h)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// newNS makes a namespace that lives as long as the test.
func newNS(t *testing.T) netns.NsHandle {
	t.Helper()
	type result struct {
		ns  netns.NsHandle
		err error
	}
	made := make(chan result, 1)
	go func() {
		runtime.LockOSThread() // the thread ends with the goroutine
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			made <- result{err: err}
			return
		}
		ns, err := netns.GetFromPath(fmt.Sprintf("/proc/self/task/%d/ns/net", unix.Gettid()))
		made <- result{ns, err}
	}()
	r := <-made
	if r.err != nil {
		t.Fatal(r.err)
	}
	t.Cleanup(func() { r.ns.Close() })
	with(t, r.ns, func(h *netlink.Handle) error {
		lo, err := h.LinkByName("lo")
		return errors.Join(err, h.LinkSetUp(lo))
	})
	return r.ns
}

// machine is plugged into a lan.
type machine struct {
	name, port string
	ip         netip.Addr
	number     int
	ns         netns.NsHandle
	lan        *lan
	dir        string
	log        *safeBuffer
	trouble    func(netip.Addr, string)
	*Keeper
	stop func()
}

type safeBuffer struct {
	mu sync.Mutex
	bytes.Buffer
}

func (b *safeBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.Buffer.Write(p)
}

func (b *safeBuffer) has(text string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return bytes.Contains(b.Bytes(), []byte(text))
}

func (l *lan) plug(t *testing.T, name string) *machine {
	t.Helper()
	l.n++
	m := &machine{name: name, number: l.n, port: "p-" + name, ip: netip.AddrFrom4([4]byte{192, 0, 2, byte(l.n)}), ns: newNS(t), lan: l, dir: t.TempDir(), log: &safeBuffer{}}
	l.do(t, func(h *netlink.Handle) error {
		bridge, err := h.LinkByName("switch")
		if err != nil {
			return err
		}
		port := &netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: m.port, MasterIndex: bridge.Attrs().Index}, PeerName: "eth0", PeerNamespace: netlink.NsFd(m.ns)}
		return errors.Join(h.LinkAdd(port), h.LinkSetUp(port))
	})
	m.link(t, true)
	// The kernel turns both ends on a moment later. Until then, another machine's address would seem free.
	for ns, name := range map[netns.NsHandle]string{l.ns: m.port, m.ns: "eth0"} {
		testenv.Until(t, name+" is up", func() (up bool) {
			with(t, ns, func(h *netlink.Handle) error {
				link, err := h.LinkByName(name)
				up = err == nil && link.Attrs().OperState == netlink.OperUp
				return err
			})
			return up
		})
	}
	err := (&Keeper{node: &m.ns}).inNode(func() error {
		return os.WriteFile("/proc/sys/net/ipv4/ip_default_ttl", fmt.Append(nil, firstTTL+m.number), 0)
	})
	if err != nil {
		t.Fatal(err)
	}
	with(t, m.ns, func(h *netlink.Handle) error {
		eth, err := h.LinkByName("eth0")
		if err != nil {
			return err
		}
		return h.AddrAdd(eth, &netlink.Addr{IPNet: &net.IPNet{IP: m.ip.AsSlice(), Mask: net.CIDRMask(24, 32)}})
	})
	return m
}

// link turns the machine's own interface on or off.
func (m *machine) link(t *testing.T, up bool) {
	t.Helper()
	with(t, m.ns, func(h *netlink.Handle) error {
		eth, err := h.LinkByName("eth0")
		if err != nil {
			return err
		}
		if up {
			return h.LinkSetUp(eth)
		}
		return h.LinkSetDown(eth)
	})
}

// power takes the machine off the net, or puts it back.
func (m *machine) power(t *testing.T, on bool) {
	t.Helper()
	m.lan.do(t, func(h *netlink.Handle) error {
		port, err := h.LinkByName(m.port)
		if err != nil {
			return err
		}
		if on {
			return h.LinkSetUp(port)
		}
		return h.LinkSetDown(port)
	})
}

// start runs a Keeper on the machine, as a new process would.
func (m *machine) start(t *testing.T, life time.Duration) *machine {
	t.Helper()
	return m.startWithLog(t, life, m.log)
}

func (m *machine) startWithLog(t *testing.T, life time.Duration, log io.Writer) *machine {
	t.Helper()
	k, err := New(Config{Dir: m.dir, Lifetime: life, Logger: hclog.New(&hclog.LoggerOptions{Output: log})})
	if err != nil {
		t.Fatal(err)
	}
	k.node, k.Trouble = &m.ns, m.trouble
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- k.Run(ctx) }()
	m.Keeper, m.stop = k, sync.OnceFunc(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(m.stop)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("%s (%s) said:\n%s", m.name, m.ip, m.log)
		}
	})
	return m
}

func (m *machine) claim(mine bool, from ...netip.Addr) {
	m.Set(map[netip.Addr]Claim{shared: {Mine: mine, From: from}})
}

// look returns when the Keeper has read the state of its interfaces again. The channel holds one
// kick, so it takes the third only when the first is done.
func (m *machine) look() {
	for range 3 {
		m.kick <- struct{}{}
	}
}

func (m *machine) holds() bool { return len(m.Held()) == 1 }

// has says whether the kernel has the address.
func (m *machine) has(t *testing.T) (there bool) {
	t.Helper()
	with(t, m.ns, func(h *netlink.Handle) error {
		list, err := h.AddrList(nil, netlink.FAMILY_V4)
		for _, a := range list {
			there = there || a.IP.Equal(shared.AsSlice())
		}
		return err
	})
	return there
}

// visitor asks for an echo without a pause. It knows who answers by the life that
// each machine gives to its packets.
type visitor struct {
	mu      sync.Mutex
	last    time.Time // when an answer came
	longest time.Duration
	by      int
}

const firstTTL = 100

func (m *machine) visit(t *testing.T) *visitor {
	t.Helper()
	k := Keeper{node: &m.ns}
	var f *os.File
	err := k.inNode(func() error {
		fd, err := unix.Socket(unix.AF_INET, unix.SOCK_RAW|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, unix.IPPROTO_ICMP)
		if err != nil {
			return err
		}
		f = os.NewFile(uintptr(fd), "echo")
		return unix.Connect(fd, &unix.SockaddrInet4{Addr: shared.As4()})
	})
	if err != nil {
		t.Fatal(err)
	}
	v := &visitor{last: time.Now()}
	var done sync.WaitGroup
	ended := make(chan struct{})
	t.Cleanup(func() { close(ended); f.Close(); done.Wait() })
	done.Go(func() {
		tick := time.NewTicker(2 * time.Millisecond)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
				// Type 8, and a sum that fits. Nobody there is an answer too.
				_, _ = f.Write([]byte{8, 0, 0xf7, 0xff, 0, 0, 0, 0})
			case <-ended:
				return
			}
		}
	})
	done.Go(func() {
		packet := make([]byte, 128)
		for {
			n, err := f.Read(packet)
			if errors.Is(err, os.ErrClosed) {
				return
			}
			if err == nil && n >= 28 && packet[20] == 0 {
				v.answered(int(packet[8]) - firstTTL)
			}
		}
	})
	return v
}

func (v *visitor) answered(by int) {
	v.mu.Lock()
	defer v.mu.Unlock()
	now := time.Now()
	v.longest, v.last, v.by = max(v.longest, now.Sub(v.last)), now, by
}

// gap is the longest time without an answer since it was last asked for.
func (v *visitor) gap() time.Duration {
	v.mu.Lock()
	defer v.mu.Unlock()
	longest := v.longest
	v.longest = 0
	return longest
}

func (v *visitor) servedBy(m *machine) func() bool {
	return func() bool {
		v.mu.Lock()
		defer v.mu.Unlock()
		return v.by == m.number && time.Since(v.last) < time.Second
	}
}

func (v *visitor) servedAfter(at time.Time) func() bool {
	return func() bool {
		v.mu.Lock()
		defer v.mu.Unlock()
		return v.last.After(at)
	}
}

func record(t *testing.T, m *machine) bool {
	t.Helper()
	_, err := os.Stat(filepath.Join(m.dir, shared.String()))
	return err == nil
}

// put gives the machine the shared address by hand.
func (m *machine) put(t *testing.T) {
	t.Helper()
	with(t, m.ns, func(h *netlink.Handle) error {
		eth, err := h.LinkByName("eth0")
		if err != nil {
			return err
		}
		return assign(h, eth, shared, 0)
	})
}
