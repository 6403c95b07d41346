package network

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/vishvananda/netns"

	"github.com/shepherd-project/shepherd/agent/network/service"
)

// benchNode is a node with a Service, whose one pod listens.
type benchNode struct {
	*Manager
	b        *testing.B
	listener net.Listener
}

func newBenchNode(b *testing.B, flows int) *benchNode {
	m, ns := newNode(b, "a")
	n, k := &benchNode{Manager: m, b: b}, newKnown()
	m.UseServices(k)
	n.must(m.Configure(pods), m.SyncRoutes(b.Context(), nil))
	at := netip.AddrPortFrom(n.add("server"), 8080).String()
	n.in("server", func() (err error) { n.listener, err = net.Listen("tcp", at); return err })
	b.Cleanup(func() { n.listener.Close() })
	web := service.Service{Name: service.Name{Name: "web"}, ClusterIP: ipOf("10.43.0.7")}
	k.set(web, map[string]string{at: "a"})
	n.must(m.SyncRules(b.Context()))
	fillFlows(b, ns, netip.MustParseAddr("192.0.2.9"), flows)
	return n
}

func (n *benchNode) must(errs ...error) {
	n.b.Helper()
	if err := errors.Join(errs...); err != nil {
		n.b.Fatal(err)
	}
}

func (n *benchNode) add(uid string) netip.Addr {
	_, ip, err := n.AddPod(n.b.Context(), uid)
	n.must(err, n.SyncServices(n.b.Context()))
	return ip
}

func (n *benchNode) in(uid string, fn func() error) {
	ns, err := netns.GetFromPath(n.netnsPath(uid))
	n.must(err)
	n.must(inNetNS(ns, fn), ns.Close())
}

func (n *benchNode) connectFrom(uid string) (client, server net.Conn) {
	n.in(uid, func() (err error) { client, err = net.Dial("tcp", "10.43.0.7:80"); return err })
	server, err := n.listener.Accept()
	n.must(err)
	return client, server
}

// BenchmarkPodRemoval adds and removes the network of a pod with one connection, beside other conntrack entries.
func BenchmarkPodRemoval(b *testing.B) {
	for _, flows := range []int{0, 100_000} {
		for _, state := range []string{"closed", "unfinished"} {
			b.Run(fmt.Sprint(flows, "/", state), func(b *testing.B) {
				n := newBenchNode(b, flows)
				var adding, removing, cpu time.Duration
				for b.Loop() {
					began := time.Now()
					n.add("client")
					adding += time.Since(began)
					client, server := n.connectFrom("client")
					if state == "closed" {
						n.must(client.Close(), server.Close())
					}
					began, used := time.Now(), processor(b)
					n.must(n.RemovePod(b.Context(), "client"), n.SyncServices(b.Context()))
					removing += time.Since(began)
					cpu += processor(b) - used
					client.Close()
					server.Close()
				}
				for unit, sum := range map[string]time.Duration{"add-ms": adding, "remove-ms": removing, "remove-cpu-ms": cpu} {
					b.ReportMetric(1000*sum.Seconds()/float64(b.N), unit)
				}
			})
		}
	}
}

// BenchmarkServiceThroughput sends messages through a Service, one at a time. Small ones show the cost of a packet.
func BenchmarkServiceThroughput(b *testing.B) {
	for _, size := range []int{100, 32 << 10} {
		b.Run(fmt.Sprint(size), func(b *testing.B) {
			n := newBenchNode(b, 0)
			n.add("client")
			client, server := n.connectFrom("client")
			message, used := make([]byte, size), processor(b)
			b.SetBytes(int64(size))
			for b.Loop() {
				_, err := client.Write(message)
				if err == nil {
					_, err = io.ReadFull(server, message)
				}
				if err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(processor(b)-used)/float64(b.N), "cpu-ns/op")
			n.must(client.Close(), server.Close())
		})
	}
}
