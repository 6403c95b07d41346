package network

import (
	"errors"
	"net"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/pulse"
	"github.com/shepherd-project/shepherd/agent/network/service"
)

func TestConnectionsToLostPodsAreReset(t *testing.T) {
	for _, c := range []struct {
		name                       string
		newPair                    func(*testing.T) *pair
		cluster, nodeA, nodeB, vip string
	}{
		{"IPv4", newPair, "10.43.0.7", "192.0.2.1", "192.0.2.2", "198.51.100.1"},
		{"IPv6", newPair6, "fd43::7", "2001:db8::1", "2001:db8::2", "2001:db8:9::1"},
	} {
		t.Run(c.name, func(t *testing.T) {
			p, at := c.newPair(t), net.JoinHostPort
			pod, host, local := at(p.ipB.String(), "5432"), at(c.nodeB, "5432"), at(p.ipA.String(), "5432")
			parrot(t, p.podB, pod)
			parrot(t, p.nsB, host)
			parrot(t, p.podA, local)
			db := service.Service{Name: service.Name{Name: "db"}, ClusterIP: ipOf("10.43.0.7"), ClusterIP6: ipOf("fd43::7"),
				Balancers: []netip.Addr{ipOf("198.51.100.1"), ipOf("2001:db8:9::1")},
				Ports:     []service.Port{{Name: "db", Protocol: unix.IPPROTO_TCP, Port: 80, NodePort: 30080}}}
			p.set(db, map[string]string{host: "b"})
			p.sync(t)
			lost := map[string]net.Conn{"a node, by a Service of hostNetwork pods": dial(t, p.nsA, at(c.cluster, "80"))}
			p.set(db, map[string]string{pod: "b"})
			p.sync(t)
			ways := map[string]struct {
				from netns.NsHandle
				to   string
			}{
				"a pod, by the cluster IP":     {p.podA, at(c.cluster, "80")},
				"a pod that sends":             {p.podA, at(c.cluster, "80")},
				"a pod, directly":              {p.podA, pod},
				"a pod, to a hostNetwork pod":  {p.podA, host},
				"a node, by the cluster IP":    {p.nsA, at(c.cluster, "80")},
				"a node, directly":             {p.nsA, pod},
				"a client, by a node port":     {p.street, at(c.nodeA, "30080")},
				"a client, by a load balancer": {p.street, at(c.vip, "80")},
			}
			for who, way := range ways {
				lost[who] = dial(t, way.from, way.to)
			}
			kept := []net.Conn{dial(t, p.nsA, host), dial(t, p.nsA, local)}
			for _, conn := range lost {
				goesOn(t, conn)
			}

			shell(t, p.nsB, "ip -4 rule add blackhole pref 1; ip -6 rule add blackhole pref 1") // it sends nothing any more
			_, err := lost["a pod that sends"].Write([]byte("select"))
			check(t, err)
			routes := slices.Clone(p.a.nodes)
			for i := range routes {
				routes[i].Lost = true
			}
			check(t, p.a.SyncRoutes(t.Context(), routes), p.a.SyncRules(t.Context()))
			// The deadline is before the first keepalive, which would cause a reset too.
			for who, conn := range lost {
				check(t, conn.SetReadDeadline(time.Now().Add(10*time.Second)))
				_, err := conn.Read(make([]byte, 1))
				if !errors.Is(err, unix.ECONNRESET) {
					t.Errorf("%s: %v, want a reset", who, err)
				}
			}

			// The verdict is wrong, and stays.
			shell(t, p.nsB, "ip -4 rule del pref 1; ip -6 rule del pref 1")
			for _, way := range ways {
				kept = append(kept, dial(t, way.from, way.to))
			}
			p.sync(t)
			for _, conn := range kept {
				goesOn(t, conn)
			}
			refused(t, "a TCP probe", p.nsA, netip.AddrPortFrom(ProbeAddress(routes[0].PodCIDR), pulse.Port).String())
		})
	}
}
