package unplug

import (
	"errors"
	"runtime"
	"testing"
	"time"

	"github.com/google/nftables"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// end is a packet socket at one end of a cable, like the one that announces a VIP.
type end int

func open(t *testing.T, name string) end {
	link, err := netlink.LinkByName(name)
	must(t, err)
	must(t, netlink.LinkSetUp(link))
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, 0)
	must(t, err)
	t.Cleanup(func() { must(t, unix.Close(fd)) })
	must(t, unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: 0x0608 /* ARP, in network order */, Ifindex: link.Attrs().Index}))
	must(t, unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &unix.Timeval{Usec: 20_000}))
	return end(fd)
}

func (e end) send(t *testing.T, tag byte) {
	frame := make([]byte, 60)
	copy(frame, "\xff\xff\xff\xff\xff\xff\x02\x00\x00\x00\x00\x01\x08\x06")
	frame[59] = tag
	if _, err := unix.Write(int(e), frame); !errors.Is(err, unix.ENOBUFS) { // the egress hook dropped it
		must(t, err)
	}
}

// firstArrival sends 'y' until a frame arrives, and returns that frame's tag.
func firstArrival(t *testing.T, from, to end) byte {
	frame := make([]byte, 60)
	for start := time.Now(); time.Since(start) < time.Minute; {
		from.send(t, 'y')
		if _, err := unix.Read(int(to), frame); err == nil {
			return frame[59]
		}
	}
	t.Fatal("the traffic did not return")
	return 0
}

func TestDropsBothWaysUntilTheKernelEndsIt(t *testing.T) {
	testenv.Root(t)
	runtime.LockOSThread() // the thread ends with the test
	must(t, unix.Unshare(unix.CLONE_NEWNET))
	must(t, netlink.LinkAdd(&netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: "machine"}, PeerName: "switch"}))
	inside, outside, cable := open(t, "machine"), open(t, "switch"), []string{"machine"}
	wantNoTable := func(when string) {
		if tables, err := new(nftables.Conn).ListTables(); err != nil || len(tables) > 0 {
			t.Errorf("%s: %d tables, %v", when, len(tables), err)
		}
	}
	must(t, Check(cable))
	wantNoTable("after the check")
	if Check([]string{"missing-name-too-long"}) == nil || Check(nil) == nil {
		t.Error("the check passes for interfaces that cannot be unplugged")
	}

	must(t, Start(cable, time.Hour))
	must(t, CleanUp()) // of an earlier fault
	inside.send(t, 'n')
	outside.send(t, 'n')
	must(t, Start(cable, 100*time.Millisecond))
	if out, in := firstArrival(t, inside, outside), firstArrival(t, outside, inside); out != 'y' || in != 'y' {
		t.Errorf("a frame passed the unplugged cable: outwards %c, inwards %c", out, in)
	}
	must(t, CleanUp())
	wantNoTable("after the fault")
}
