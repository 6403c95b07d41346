package network

import (
	"context"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

func mtuOf(t *testing.T, pod netns.NsHandle) int {
	t.Helper()
	var eth *net.Interface
	if err := inNetNS(pod, func() (err error) { eth, err = net.InterfaceByName(podLink); return err }); err != nil {
		t.Fatal(err)
	}
	return eth.MTU
}

func TestPodMTUFollowsTheUplink(t *testing.T) {
	p := newPair(t)
	p.a.cfg.MasqueradeExempt = []netip.Prefix{prefix("203.0.113.0/24")} // the street may connect to pods
	p.sync(t)
	// The other end keeps 1500, and its larger packets vanish without ICMP.
	shell(t, p.street, "ip link set street gso_max_segs 1")
	shell(t, p.nsA, "ip link set street mtu 1450")
	if err := send(t, p.street, p.a.netnsPath("pod-a"), p.ipA, 1e6); err != nil {
		t.Errorf("by an interface that is not the uplink: %v", err)
	}
	for _, step := range []struct {
		change string
		want   int
	}{
		{"ip route add default via 203.0.113.9", 1450}, {"ip link set street mtu 9000", 1500}, {"ip link set cable mtu 9000", 9000},
		{"ip route replace default via 203.0.113.9 mtu 1400", 1400},
	} {
		shell(t, p.nsA, step.change)
		p.probing(t)
		fresh, _ := addPod(t, p.a, step.change)
		if running, fresh := mtuOf(t, p.podA), mtuOf(t, fresh); running != step.want || fresh != step.want {
			t.Errorf("%s: a running pod has %d, a new one %d, want %d", step.change, running, fresh, step.want)
		}
	}
}

// TestRepair: each damage is announced, and one sync undoes it.
func TestRepair(t *testing.T) {
	p := newPair(t)
	names := p.answerNames(t)
	p.set(withNodePort(unix.IPPROTO_TCP), map[string]string{p.atB: "b"})
	serveAt(t, p.street, ":80", "outside")
	p.probing(t)
	for _, damage := range []string{
		"ip route flush table all proto 83",
		"echo 1 >/proc/sys/net/ipv4/ip_forward; echo 0 >/proc/sys/net/ipv4/ip_forward",
		"ip link set " + linkName("pod-a") + " down",
		"ip link set cable down; ip link set cable up",
		"ip link set " + linkName(dnsUID) + " down",
	} {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		changes, ended := make(chan struct{}, 1000), make(chan error)
		go func() { ended <- p.a.WatchHost(ctx, func() { changes <- struct{}{} }) }()
		for _, command := range []string{"true", damage} { // the first change says that it listens
			shell(t, p.nsA, command)
			select {
			case <-changes:
			case err := <-ended:
				t.Fatalf("%s was not noticed: %v", damage, err)
			}
		}
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
		t.Log(damage)
		p.probing(t)
		p.allWorks(t, names)
	}
}
