package network

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"
)

func testKey(n byte) wgtypes.Key { return wgtypes.Key{n} }

func TestOffer(t *testing.T) {
	full := offer{network: netip.MustParsePrefix("10.0.0.0/24"), key: testKey(1), port: 9877}
	for _, o := range []offer{full, {network: full.network}} {
		if got, err := parseOffer(o.String()); err != nil || got != o {
			t.Errorf("%s was read as %+v, %v", o, got, err)
		}
	}
	for _, bad := range []string{"", "key", "network=10.0.0.0", "network=10.0.0.0/24,port=9877", "network=10.0.0.0/24,key=" + testKey(1).String(),
		"network=10.0.0.0/24,port=99999,key=" + testKey(1).String(), "network=10.0.0.0/24,port=1,key=short"} {
		if o, err := parseOffer(bad); err == nil {
			t.Errorf("%q was read as %+v", bad, o)
		}
	}
}

func TestPlanTunnel(t *testing.T) {
	now := time.Unix(1e9, 0)
	node := func(name string, n byte, tunnel string) NodeRoute {
		return NodeRoute{Name: name, PodCIDR: netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 42, n, 0}), 24), NodeIP: netip.AddrFrom4([4]byte{192, 0, 2, n}), Tunnel: tunnel}
	}
	offered := func(n byte) string {
		return offer{network: netip.MustParsePrefix("192.0.2.0/24"), key: testKey(n), port: 9877}.String()
	}
	peer := func(n byte, at string, heard time.Duration) wgtypes.Peer {
		endpoint := net.UDPAddrFromAddrPort(netip.MustParseAddrPort(at))
		return wgtypes.Peer{PublicKey: testKey(n), Endpoint: endpoint, LastHandshakeTime: now.Add(-heard), AllowedIPs: []net.IPNet{*prefixNet(node("", n, "").PodCIDR)}}
	}
	const long = time.Hour
	for name, c := range map[string]struct {
		nodes    []NodeRoute
		have     []wgtypes.Peer
		seen     time.Duration // ago
		peers    string
		reached  int
		problems string
	}{
		"new":                         {nodes: []NodeRoute{node("a", 1, offered(1))}, peers: "1 at 192.0.2.1:9877", reached: 1},
		"works":                       {nodes: []NodeRoute{node("a", 1, offered(1))}, have: []wgtypes.Peer{peer(1, "192.0.2.1:9877", time.Minute)}, seen: long, reached: 1},
		"behind NAT":                  {nodes: []NodeRoute{node("a", 1, offered(1))}, have: []wgtypes.Peer{peer(1, "198.51.100.1:1234", time.Minute)}, seen: long, reached: 1},
		"moved":                       {nodes: []NodeRoute{node("a", 1, offered(1))}, have: []wgtypes.Peer{peer(1, "198.51.100.1:1234", long)}, seen: time.Second, peers: "1 at 192.0.2.1:9877", reached: 1},
		"silent":                      {nodes: []NodeRoute{node("a", 1, offered(1))}, have: []wgtypes.Peer{peer(1, "192.0.2.1:9877", long)}, seen: long, reached: 1, problems: "both nodes are behind NAT"},
		"gone":                        {have: []wgtypes.Peer{peer(1, "192.0.2.1:9877", time.Minute)}, peers: "-1"},
		"a key of two":                {nodes: []NodeRoute{node("a", 1, offered(1)), node("b", 2, offered(1))}, peers: "1 at 192.0.2.1:9877", reached: 1, problems: "b: it advertises the key of node a"},
		"not yet":                     {nodes: []NodeRoute{node("a", 1, "")}, seen: time.Second},
		"older agent":                 {nodes: []NodeRoute{node("a", 1, "")}, seen: long, problems: "a: it advertises no WireGuard"},
		"its kernel has no WireGuard": {nodes: []NodeRoute{node("a", 1, "network=192.0.2.0/24")}, problems: "a: its kernel has no WireGuard"},
		"nonsense":                    {nodes: []NodeRoute{node("a", 1, "network=all")}, problems: "a: its WireGuard annotation"},
	} {
		since := map[string]time.Time{"a": now.Add(-c.seen), "b": now.Add(-c.seen)}
		p := planTunnel(now, c.nodes, c.have, since)
		var peers []string
		for _, change := range p.peers {
			text := fmt.Sprintf("%d at %v", change.PublicKey[0], change.Endpoint)
			if change.Remove {
				text = fmt.Sprintf("-%d", change.PublicKey[0])
			}
			peers = append(peers, text)
		}
		var problems []string
		for name, problem := range p.problems {
			problems = append(problems, name+": "+problem)
		}
		got := strings.Join(problems, "; ")
		if strings.Join(peers, ", ") != c.peers || len(p.reached) != c.reached || (c.problems == "") != (got == "") || !strings.Contains(got, c.problems) {
			t.Errorf("%s: peers %q, %d reached, problems %q", name, peers, len(p.reached), got)
		}
	}
}

// behindRouter connects nodes to a router, each with a network of its own.
func behindRouter(t *testing.T, router netns.NsHandle, nodes ...netns.NsHandle) {
	t.Helper()
	for i, ns := range nodes {
		n := i + 1
		joinBy(t, fmt.Sprintf("net%d", n), router, ns, fmt.Sprintf("192.0.%d.1/24", n), fmt.Sprintf("192.0.%d.2/24", n))
		h, err := netlink.NewHandleAt(ns, unix.NETLINK_ROUTE)
		if err != nil {
			t.Fatal(err)
		}
		err = h.RouteAdd(&netlink.Route{Gw: net.IPv4(192, 0, byte(n), 1)})
		h.Close()
		if err != nil {
			t.Fatal(err)
		}
	}
	err := inNetNS(router, func() error { return writeSysctl("/proc/sys/net/ipv4/conf/all/forwarding", "1") })
	if err != nil {
		t.Fatal(err)
	}
}

var megabytes = flag.Int64("megabytes", 100, "how many are sent through a tunnel")

// TestNodesBehindRouters: pods of nodes on different networks reach each other with
// nothing configured, also when one of the nodes is behind NAT.
//
//gate:optional scripts/tests/vm runs it on a kernel with WireGuard
func TestNodesBehindRouters(t *testing.T) {
	a, nsA := newNode(t, "a")
	b, nsB := newNode(t, "b")
	_, router := newNode(t, "router")
	behindRouter(t, router, nsA, nsB)
	hideBehindNAT(t, router)
	cidrA, cidrB := netip.MustParsePrefix("10.42.1.0/24"), netip.MustParsePrefix("10.42.2.0/24")
	if err := errors.Join(a.Configure(cidrA), b.Configure(cidrB)); err != nil {
		t.Fatal(err)
	}
	var offerA, offerB string // as the Nodes have them: what was said once stays
	sync := func() error {
		offerA, offerB = cmp.Or(a.TunnelOffer(), offerA), cmp.Or(b.TunnelOffer(), offerB)
		toB := []NodeRoute{{PodCIDR: cidrB, NodeIP: netip.MustParseAddr("192.0.2.2"), Name: "b", Tunnel: offerB}}
		toA := []NodeRoute{{PodCIDR: cidrA, NodeIP: netip.MustParseAddr("192.0.1.2"), Name: "a", Tunnel: offerA}}
		return errors.Join(a.SyncRoutes(t.Context(), toB), b.SyncRoutes(t.Context(), toA), a.SyncRules(t.Context()), b.SyncRules(t.Context()))
	}
	err := sync()
	if errors.Is(err, errNoWireGuard) {
		if offered := a.TunnelOffer(); !strings.Contains(err.Error(), "pods of b") || offered != "network=192.0.1.0/24" {
			t.Errorf("error %q, offered %q", err, offered)
		}
		t.Skip("the kernel has no WireGuard; scripts/tests/vm runs this test in one that has")
	}
	if err := errors.Join(err, sync(), sync()); err != nil { // the first time neither knows the other's key
		t.Fatal(err)
	}
	pathA, ipA := mustAdd(t, a, "pod-a")
	pathB, ipB := mustAdd(t, b, "pod-b")
	podA, errA := netns.GetFromPath(pathA)
	podB, errB := netns.GetFromPath(pathB)
	if err := errors.Join(errA, errB); err != nil {
		t.Fatal(err)
	}
	defer podA.Close()
	defer podB.Close()
	// The one behind NAT has to speak first, as its agent's kernel does by itself.
	for _, c := range []struct {
		from netns.NsHandle
		to   string
		want netip.Addr
	}{
		{podA, serve(t, pathB, ipB), ipA}, {podB, serve(t, pathA, ipA), ipB},
		{nsA, serve(t, pathB, ipB), cidrA.Addr().Next()}, {nsB, serve(t, pathA, ipA), cidrB.Addr().Next()},
	} {
		if got, err := askPatiently(t, c.from, c.to); err != nil || got != c.want.String() {
			t.Errorf("%s saw %q, want %s: %v", c.to, got, c.want, err)
		}
	}
	// Packets as large as the pods' links take are too large for the tunnel: the
	// senders have to learn it.
	if err := send(t, podB, pathA, ipA, *megabytes*1e6); err != nil {
		t.Errorf("%d MB over TLS: %v", *megabytes, err)
	}
	info, err := os.Stat(a.cfg.TunnelKeyFile)
	if err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the key's file: %v, %v", info, err)
	}
	// A restarted agent goes on with the same key and breaks nothing.
	a = reopen(t, a.cfg.RunDir, "a", nsA)
	if err := errors.Join(a.Configure(cidrA), sync()); err != nil || a.TunnelOffer() != offerA {
		t.Errorf("offered %q, was %q: %v", a.TunnelOffer(), offerA, err)
	}
	if _, err := ask(t, podA, serve(t, pathB, ipB)); err != nil {
		t.Error(err)
	}
	// The last node of another network takes the tunnel along.
	if err := a.SyncRoutes(t.Context(), nil); err != nil {
		t.Fatal(err)
	}
	if err := inNetNS(nsA, func() error { _, err := net.InterfaceByName(tunnelLink); return err }); err == nil {
		t.Error("the tunnel is still there")
	}
}

// askPatiently asks again while the two nodes shake hands.
func askPatiently(t *testing.T, ns netns.NsHandle, addr string) (got string, err error) {
	t.Helper()
	for range 20 {
		if got, err = ask(t, ns, addr); err == nil {
			return got, nil
		}
	}
	return got, err
}

// send has a pod send that many bytes to another one, over TLS.
func send(t *testing.T, from netns.NsHandle, path string, ip netip.Addr, size int64) error {
	t.Helper()
	ns, err := netns.GetFromPath(path)
	if err != nil {
		return err
	}
	defer ns.Close()
	server := &httptest.Server{Config: &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		n, err := io.Copy(io.Discard, r.Body)
		fmt.Fprint(w, n, " ", err)
	})}}
	if err := inNetNS(ns, func() (err error) {
		server.Listener, err = net.Listen("tcp", netip.AddrPortFrom(ip, 0).String())
		return err
	}); err != nil {
		return err
	}
	server.StartTLS()
	defer server.Close()
	client := server.Client()
	client.Transport.(*http.Transport).DialContext = func(ctx context.Context, network, _ string) (c net.Conn, err error) {
		err = inNetNS(from, func() error {
			c, err = new(net.Dialer).DialContext(ctx, network, server.Listener.Addr().String())
			return err
		})
		return c, err
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "https://example.com/", io.LimitReader(zeros{}, size))
	if err != nil {
		return err
	}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	got, err := io.ReadAll(resp.Body)
	if want := fmt.Sprint(size, " ", nil); err == nil && string(got) != want {
		err = fmt.Errorf("the server has read %s, want %s", got, want)
	}
	return err
}

// zeros has no end.
type zeros struct{}

func (zeros) Read(b []byte) (int, error) { clear(b); return len(b), nil }

// hideBehindNAT lets the first network out with the router's address alone, and
// nothing in that it has not asked for.
func hideBehindNAT(t *testing.T, router netns.NsHandle) {
	t.Helper()
	c, err := nftables.New(nftables.WithNetNSFd(int(router)))
	if err != nil {
		t.Fatal(err)
	}
	table := c.AddTable(&nftables.Table{Name: "nat", Family: nftables.TableFamilyIPv4})
	out := c.AddChain(&nftables.Chain{Table: table, Name: "out", Type: nftables.ChainTypeNAT, Hooknum: nftables.ChainHookPostrouting, Priority: nftables.ChainPriorityNATSource})
	through := c.AddChain(&nftables.Chain{Table: table, Name: "through", Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookForward, Priority: nftables.ChainPriorityFilter})
	link := func(key expr.MetaKey, name string) []expr.Any {
		return []expr.Any{&expr.Meta{Key: key, Register: 1}, &expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: append([]byte(name), make([]byte, unix.IFNAMSIZ-len(name))...)}}
	}
	c.AddRule(&nftables.Rule{Table: table, Chain: out, Exprs: append(link(expr.MetaKeyOIFNAME, "net2"), &expr.Masq{})})
	c.AddRule(&nftables.Rule{Table: table, Chain: through, Exprs: slices.Concat(link(expr.MetaKeyOIFNAME, "net1"), []expr.Any{
		&expr.Ct{Key: expr.CtKeySTATE, Register: 1}, // new connections
		&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 4, Mask: []byte{byte(expr.CtStateBitNEW), 0, 0, 0}, Xor: make([]byte, 4)},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: make([]byte, 4)},
		&expr.Verdict{Kind: expr.VerdictDrop},
	})})
	if err := c.Flush(); err != nil {
		t.Fatal(err)
	}
}

// TestTunnelKeyLostInACrash: the machine has lost power before the key was on its disk.
func TestTunnelKeyLostInACrash(t *testing.T) {
	path := filepath.Join(t.TempDir(), "wireguard.key")
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	fresh, err := tunnelKey(path)
	if err != nil {
		t.Fatal(err)
	}
	if again, err := tunnelKey(path); err != nil || again != fresh {
		t.Errorf("the next start has another key, or none: %v", err)
	}
	if err := os.WriteFile(path, []byte(fresh.String()[:20]), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := tunnelKey(path); err == nil || !strings.Contains(err.Error(), "remove it to generate a new one") {
		t.Errorf("half a key: error %v", err)
	}
}
