package network

import (
	"context"
	"encoding/binary"
	"errors"
	"net/netip"
	"testing"
	"time"

	"github.com/google/nftables"
	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/shepherd-project/shepherd/agent/network/service"
)

func TestSessionAffinity(t *testing.T) {
	p := newPair(t)
	p.answerAsMany(t)
	web := service.Service{Name: service.Name{Namespace: "default", Name: "web"}, ClusterIP: ipOf("10.43.0.7"), Sticky: true, StickySeconds: 86400}
	endpoints := func(count int, without string) {
		s := &service.Slice{Name: web.Name, Service: "web", Ports: []service.Port{{Name: "web", Protocol: unix.IPPROTO_TCP, Port: 80}}}
		for i := range count {
			if ip := netip.AddrFrom4([4]byte{10, 99, 0, byte(1 + i)}); ip.String() != without {
				s.Endpoints = append(s.Endpoints, service.Endpoint{IP: ip, Ready: true})
			}
		}
		p.set(web, nil)
		p.SetSlice(service.Name{Namespace: "default", Name: "all"}, s)
		p.sync(t)
	}
	connect := func() string {
		got, err := ask(t, p.podA, "10.43.0.7:80")
		if err != nil {
			t.Fatal(err)
		}
		return got
	}
	stays := func(when, want string) {
		for range 10 {
			if got := connect(); got != want {
				t.Fatalf("%s: the client moved from %s to %s", when, want, got)
			}
		}
	}

	endpoints(1, "")
	first := connect()
	endpoints(200, "")
	stays("after a scale-up", first)
	if err := p.a.v4.writer().Close(); err != nil {
		t.Fatal(err)
	}
	p.sync(t)
	stays("after the table was replaced", first)

	endpoints(200, first)
	second := connect()
	if second == first {
		t.Fatalf("the client stays at the removed endpoint %s", first)
	}
	endpoints(200, "")
	stays("after its earlier endpoint came back", second)

	// A session that pruning has missed: its endpoint's IP may belong to another pod by now.
	endpoints(200, first)
	conn, sessions := sessionMap(p.a)
	list, err := conn.GetSetElements(sessions)
	if err != nil || len(list) != 1 {
		t.Fatalf("sessions: %v, %v", list, err)
	}
	stale := nftables.SetElement{Key: list[0].Key, Val: append(netip.MustParseAddr(first).AsSlice(), list[0].Val[4:]...)}
	conn.FlushSet(sessions)
	if err := errors.Join(p.a.v4.writer().Close(), conn.SetAddElements(sessions, []nftables.SetElement{stale}), conn.Flush()); err != nil {
		t.Fatal(err)
	}
	if second = connect(); second == first {
		t.Fatalf("a stale session leads to the removed endpoint %s", first)
	}
	stays("after a stale session", second)

	web.StickySeconds = 1
	endpoints(200, "")
	for round := 0; connect() == second; round++ {
		if round == 8 {
			t.Fatalf("after %d timeouts the client is still at %s", round, second)
		}
		awaitNoSessions(t, p.a)
	}
}

func sessionMap(m *Manager) (*nftables.Conn, *nftables.Set) {
	return &nftables.Conn{NetNS: m.nodeFD()}, &nftables.Set{Name: service.SetSessions, Table: &nftables.Table{Name: tableName, Family: nftables.TableFamilyIPv4}}
}

func awaitNoSessions(t *testing.T, m *Manager) {
	t.Helper()
	conn, sessions := sessionMap(m)
	if err := wait.PollUntilContextTimeout(t.Context(), 50*time.Millisecond, time.Minute, true, func(context.Context) (bool, error) {
		left, err := conn.GetSetElements(sessions)
		return len(left) == 0, err
	}); err != nil {
		t.Fatalf("the session does not expire: %v", err)
	}
}

func TestSessionAffinityAtUDPNodePort(t *testing.T) {
	p := newPair(t)
	local, remote := p.ipA.String()+":5300", p.ipB.String()+":5300"
	echo(t, p.podA, local)
	echo(t, p.podB, remote)
	game := service.Service{Name: service.Name{Namespace: "default", Name: "game"}, ClusterIP: ipOf("10.43.0.7"), Sticky: true, StickySeconds: 3600,
		Ports: []service.Port{{Protocol: unix.IPPROTO_UDP, Port: 53, NodePort: 30053}}}
	const port = "192.0.2.1:30053"
	check := func(endpoints map[string]string, outside, inside string) {
		t.Helper()
		p.set(game, endpoints)
		p.sync(t)
		for range 8 {
			talk(t, p.street, port).hears(t, outside)
			talk(t, p.podA, port).hears(t, inside)
			talk(t, p.nsA, port).hears(t, inside)
		}
	}
	both := map[string]string{local: "a", remote: "b"}
	check(map[string]string{remote: "b"}, remote, remote)
	check(both, remote, remote)
	game.ExternalLocal = true
	check(both, local, remote)
	game.ExternalLocal = false
	check(both, local, remote)
	check(map[string]string{local: "a"}, local, local)
	check(both, local, local)

	// With a full map, sessions go on, and a new client stays where the hash sends it.
	conn, sessions := sessionMap(p.a)
	err := p.a.v4.writer().Close()
	for n, count := uint32(0), 512; count > 0; {
		if err != nil {
			t.Fatal(err)
		}
		list := make([]nftables.SetElement, count)
		for i := range list {
			n++
			list[i] = nftables.SetElement{Key: binary.BigEndian.AppendUint32(make([]byte, 12), n), Val: make([]byte, 8)}
		}
		if err = errors.Join(conn.SetAddElements(sessions, list), conn.Flush()); errors.Is(err, unix.ENFILE) {
			count, err = count/2, nil
		}
	}
	first := talk(t, p.podA, "10.43.0.7:53").answerer(t)
	for range 8 {
		talk(t, p.podA, "10.43.0.7:53").hears(t, first)
		talk(t, p.street, port).hears(t, local)
	}
}
