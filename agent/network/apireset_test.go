package network

import (
	"errors"
	"net"
	"net/netip"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/service"
)

func TestAPIServersDrain(t *testing.T) {
	both := []service.Target{{Port: 1}, {Port: 2}}
	var s apiServers
	now := time.Unix(1e9, 0)
	for i, step := range []struct {
		after           time.Duration
		endpoints, want []service.Target
	}{
		{0, both, both}, {time.Hour, both[:1], both}, {apiDrain / 2, both, both}, // a false alarm
		{time.Hour, both[:1], both}, {apiDrain - 1, both[:1], both}, {1, both[:1], both[:1]},
		{0, nil, nil}, {0, both, both},
	} {
		now = now.Add(step.after)
		if got := s.update(now, step.endpoints, nil); !slices.Equal(got, step.want) {
			t.Errorf("step %d: %v, want %v", i, got, step.want)
		}
	}
	if got := s.update(now, both[:1], map[netip.Addr]bool{both[1].IP: true}); !slices.Equal(got, both[:1]) {
		t.Errorf("a silent machine drains: %v", got)
	}
}

func TestConnectionsToLostAPIServerAreReset(t *testing.T) {
	const front, good = "10.43.0.1:80", "192.0.2.2:9876"
	for name, lost := range map[string]string{"unplugged": "203.0.113.9:9876", "on this node": "192.0.2.1:9876", "while the agent was away": "203.0.113.9:9876"} {
		t.Run(name, func(t *testing.T) {
			p := newPair(t)
			parrot(t, p.street, ":9876")
			parrot(t, p.nsA, ":9876")
			parrot(t, p.nsB, good)
			api := service.Service{Name: service.Name{Name: "kubernetes"}, ClusterIP: ipOf("10.43.0.1")}
			p.set(api, map[string]string{lost: ""})
			p.sync(t)
			conns := map[string]net.Conn{"idle pod": dial(t, p.podA, front), "sending pod": dial(t, p.podA, front), "idle node": dial(t, p.nsA, front)}
			p.set(api, map[string]string{good: ""})
			p.sync(t)
			kept, direct := dial(t, p.podA, front), dial(t, p.podA, "192.0.2.1:9876")
			for _, c := range conns {
				goesOn(t, c) // it drains
			}
			if name != "on this node" {
				shell(t, p.street, "ip link set street down")
				if _, err := conns["sending pod"].Write([]byte("renew")); err != nil {
					t.Fatal(err)
				}
			}
			if name == "while the agent was away" {
				p.restart(t, p.known)
			}
			clear(p.a.v4.api.left) // the time to drain is over
			p.sync(t)
			for who, c := range conns {
				// Before the first keepalive, which would cause a reset too.
				if err := c.SetReadDeadline(time.Now().Add(10 * time.Second)); err != nil {
					t.Fatal(err)
				}
				if _, err := c.Read(make([]byte, 1)); !errors.Is(err, unix.ECONNRESET) {
					t.Errorf("%s: %v, want a reset", who, err)
				}
			}
			goesOn(t, kept)
			goesOn(t, direct)
		})
	}
}
