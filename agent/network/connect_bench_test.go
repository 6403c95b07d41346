package network

import (
	"net"
	"net/netip"
	"sync"
	"testing"
	"time"

	"github.com/vishvananda/netns"

	"github.com/shepherd-project/shepherd/agent/network/service"
)

// BenchmarkServiceAddress connects from a pod to another one of its node, in turn by
// the address of a Service and directly: a new connection each time, first one after the
// other, and then four at a time.
func BenchmarkServiceAddress(b *testing.B) {
	m, _ := newNode(b, "a")
	k := manyServices(10000, 3)
	m.UseServices(k)
	if err := m.Configure(pods); err != nil {
		b.Fatal(err)
	}
	if err := m.SyncRoutes(b.Context(), nil); err != nil {
		b.Fatal(err)
	}
	enter := func(uid string) (netns.NsHandle, netip.Addr) {
		path, ip, err := m.AddPod(b.Context(), uid)
		if err != nil {
			b.Fatal(err)
		}
		pod, err := netns.GetFromPath(path)
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { pod.Close() })
		return pod, ip
	}
	client, _ := enter("client")
	server, ip := enter("server")
	direct := netip.AddrPortFrom(ip, 8080).String()
	// Another port, so that the two do not compete for the client's.
	endpoint := netip.AddrPortFrom(ip, 8081).String()
	listen(b, server, direct)
	listen(b, server, endpoint)
	k.set(service.Service{Name: service.Name{Namespace: "default", Name: "web"}, ClusterIP: ipOf("10.43.200.7")}, map[string]string{endpoint: "a"})
	if err := m.SyncRules(b.Context()); err != nil {
		b.Fatal(err)
	}
	var one, four [2]time.Duration
	for b.Loop() {
		for i, to := range []string{direct, "10.43.200.7:80"} {
			one[i] += dialAll(b, client, to, 1)
			four[i] += dialAll(b, client, to, 4)
		}
	}
	b.ReportMetric(one[1].Seconds()/one[0].Seconds(), "times-direct")
	b.ReportMetric(four[0].Seconds()/four[1].Seconds(), "rate-of-direct")
}

// dialAll tells how long 200 connections take, made by that many clients at a time.
func dialAll(b *testing.B, from netns.NsHandle, to string, clients int) time.Duration {
	b.Helper()
	var work sync.WaitGroup
	began := time.Now()
	for range clients {
		work.Go(func() {
			if err := inNetNS(from, func() error {
				for range 200 / clients {
					c, err := net.Dial("tcp4", to)
					if err != nil {
						return err
					}
					c.Close()
				}
				return nil
			}); err != nil {
				b.Error(err)
			}
		})
	}
	work.Wait()
	return time.Since(began)
}

// listen takes connections and closes them.
func listen(b *testing.B, ns netns.NsHandle, at string) {
	b.Helper()
	var l net.Listener
	if err := inNetNS(ns, func() (err error) { l, err = net.Listen("tcp4", at); return err }); err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			c.Close()
		}
	}()
}
