package sourceip

import (
	"net"
	"os"
	"runtime"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

func TestTemporaryAddressIsNotChosen(t *testing.T) {
	testenv.Root(t)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	runtime.LockOSThread() // the thread ends with the test, and the namespace with it
	must(unix.Unshare(unix.CLONE_NEWNET))
	link := &netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: "lan"}, PeerName: "peer"}
	must(netlink.LinkAdd(link))
	must(os.WriteFile("/proc/sys/net/ipv6/conf/lan/use_tempaddr", []byte("2"), 0))
	must(os.WriteFile("/proc/sys/net/ipv6/conf/lan/accept_dad", []byte("0"), 0))
	peer, err := netlink.LinkByName("peer")
	must(err)
	must(netlink.LinkSetUp(peer))
	must(netlink.LinkSetUp(link))
	const stable, server = "fd00::5", "[fd00::9]:9876"
	address, err := netlink.ParseAddr(stable + "/64")
	must(err)
	address.Flags = unix.IFA_F_MANAGETEMPADDR | unix.IFA_F_NODAD
	must(netlink.AddrAdd(link, address))

	usesTemporary := func() bool {
		conn, err := net.Dial("udp", server)
		if err != nil {
			return false // the link is not up yet
		}
		defer conn.Close()
		ip := conn.LocalAddr().(*net.UDPAddr).IP
		return ip.IsPrivate() && ip.String() != stable
	}
	for deadline, poll := time.Now().Add(time.Minute), time.Tick(10*time.Millisecond); !usesTemporary(); <-poll {
		if time.Now().After(deadline) {
			t.Fatal("the kernel has made no temporary address")
		}
	}
	if got, err := Towards("udp", server); err != nil || got.String() != stable {
		t.Errorf("source = %v, %v; want %s", got, err, stable)
	}
}
