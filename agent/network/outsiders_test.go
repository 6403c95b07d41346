package network

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/service"
)

// outsiderLab has the Service db, with its endpoint on node b. The street routes everything through node a.
type outsiderLab struct {
	*resetLab
	streetIP, streetSide netip.Addr // the two ends of the street's link
	atService            string
}

func withAnOutsider(t *testing.T, test func(*testing.T, *outsiderLab)) {
	inBothFamilies(t, func(t *testing.T, r *resetLab) {
		l := &outsiderLab{resetLab: r, streetIP: ipOf("203.0.113.9"), streetSide: ipOf("203.0.113.1")}
		if l.ipA.Is6() {
			l.streetIP, l.streetSide = ipOf("2001:db8:1::2"), ipOf("2001:db8:1::1")
		}
		l.atService = net.JoinHostPort(l.clusterIP, "80")
		l.set(dbService(), map[string]string{l.atB: "b"})
		l.sync(t)
		test(t, l)
	})
}

func dropped(t *testing.T, who string, from netns.NsHandle, to string) {
	t.Helper()
	err := inNetNS(from, func() error {
		c, err := net.DialTimeout("tcp", to, 150*time.Millisecond)
		if err == nil {
			c.Close()
		}
		return err
	})
	if !os.IsTimeout(err) {
		t.Errorf("%s at %s: got %v, want a timeout", who, to, err)
	}
}

func wantRefusedSources(t *testing.T, m *Manager, want ...netip.Addr) {
	t.Helper()
	if got, err := m.RefusedSources(); err != nil || !slices.Equal(got, want) {
		t.Errorf("the refused sources are %v, want %v: %v", got, want, err)
	}
}

func TestOutsidersReachNoClusterIPOrPodIP(t *testing.T) {
	withAnOutsider(t, func(t *testing.T, l *outsiderLab) {
		shell(t, l.nsB, fmt.Sprintf("ip route add %s via %s", l.streetIP, l.nodeA))
		wantRefusedSources(t, l.a)
		for _, to := range []string{l.atService, l.atA, l.atB} {
			dropped(t, "an outsider", l.street, to)
		}
		wantRefusedSources(t, l.a, l.streetIP)
		wantRefusedSources(t, l.b)

		sees(t, "a client of the node port", l.street, net.JoinHostPort(l.nodeA, "30080"), l.nodeA)
		sees(t, "a client of the VIP", l.street, net.JoinHostPort(l.vip, "80"), l.nodeA)
		sees(t, "a pod", l.podA, l.atService, l.ipA)
		sees(t, "a node", l.nsA, l.atB, l.nodeA)

		exempt := []netip.Prefix{netip.PrefixFrom(l.streetIP, l.streetIP.BitLen())}
		l.a.cfg.MasqueradeExempt, l.b.cfg.MasqueradeExempt = exempt, exempt
		l.sync(t)
		sees(t, "an exempt network", l.street, l.atService, l.nodeA)
		sees(t, "an exempt network", l.street, l.atA, l.streetIP)
		sees(t, "an exempt network", l.street, l.atB, l.streetIP)
	})
}

func TestOpenConnectionsOfOutsidersStay(t *testing.T) {
	withAnOutsider(t, func(t *testing.T, l *outsiderLab) {
		at := netip.AddrPortFrom(l.ipA, 5432).String()
		connect := listenAt(t, l.podA, at)
		l.set(dbService(), map[string]string{at: "a"})
		l.a.SetNodeAddresses([]netip.Addr{l.streetIP}, true)
		l.sync(t)
		direct, byService := connect(l.street, at), connect(l.street, l.atService)

		l.a.SetNodeAddresses(nil, true)
		l.sync(t)
		dropped(t, "a new connection", l.street, at)
		direct.wantAlive(t, "the connection to the pod")
		byService.wantAlive(t, "the connection to the Service")
	})
}

func TestANodeSendsFromAnyOfItsAddresses(t *testing.T) {
	withAnOutsider(t, func(t *testing.T, l *outsiderLab) {
		second, options := ipOf("192.0.2.22"), ""
		if l.ipA.Is6() {
			second, options = ipOf("2001:db8::22"), "nodad"
		}
		shell(t, l.nsB, fmt.Sprintf("ip address add %s dev cable %s && ip route add %s via %s src %[1]s", second, options, l.ipA, l.nodeA))
		dropped(t, "an address that is not known yet", l.nsB, l.atA)
		wantRefusedSources(t, l.a, second)

		l.a.SetNodeAddresses(nil, false)
		l.sync(t)
		sees(t, "a node that lists no addresses", l.nsB, l.atA, second)
		dropped(t, "an outsider meanwhile", l.street, l.atService)

		addresses, err := l.b.OwnAddresses()
		check(t, err)
		l.a.SetNodeAddresses(addresses, true)
		l.sync(t)
		sees(t, "a node that lists its addresses", l.nsB, l.atA, second)
		dropped(t, "an outsider", l.street, l.atA)
		wantRefusedSources(t, l.a, l.streetIP)
	})
}

func TestAServerWithoutAnAgentIsAnInsider(t *testing.T) {
	withAnOutsider(t, func(t *testing.T, l *outsiderLab) {
		api := dbService()
		api.Name.Name, api.Balancers = "kubernetes", nil
		api.ClusterIP, api.ClusterIP6 = ipOf("10.43.0.1"), ipOf("fd43::1")
		api.Ports = []service.Port{{Protocol: unix.IPPROTO_TCP, Port: 443}}
		l.set(api, map[string]string{netip.AddrPortFrom(l.streetIP, 9876).String(): ""})
		l.sync(t)
		sees(t, "a server", l.street, l.atA, l.streetIP)
	})
}

func TestSourceRangesHoldAtTheNodePort(t *testing.T) {
	withAnOutsider(t, func(t *testing.T, l *outsiderLab) {
		nodePort := net.JoinHostPort(l.nodeA, "30080")
		db := dbService()
		apply := func() {
			l.set(db, map[string]string{l.atB: "b"})
			l.sync(t)
		}
		db.Callers = []netip.Prefix{prefix("198.18.0.0/15"), prefix("2001:db8:7::/48")}
		apply()
		refused(t, "a client outside the ranges", l.street, nodePort)
		refused(t, "a client outside the ranges", l.street, netip.AddrPortFrom(l.streetSide, 30080).String())
		sees(t, "a pod", l.podA, nodePort, l.ipA)
		sees(t, "another node", l.nsB, nodePort, l.nodeA)
		sees(t, "the node itself", l.nsA, nodePort, l.nodeA)

		db.BalancerSources = []netip.Prefix{netip.PrefixFrom(l.streetIP, l.streetIP.BitLen())}
		apply()
		sees(t, "an outside load balancer", l.street, nodePort, l.nodeA)

		db.Callers, db.BalancerSources = db.BalancerSources, nil
		apply()
		sees(t, "a client in the ranges", l.street, nodePort, l.nodeA)
	})
}
