package e2e

import (
	"context"
	"fmt"
	"io"
	"net"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/net/dns/dnsmessage"

	"github.com/shepherd-project/shepherd/scripts/machines"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

const lateEcho = `apiVersion: v1
kind: Pod
metadata: {name: late, labels: {role: late}}
spec:
  terminationGracePeriodSeconds: 1
  containers: [{name: tools, image: ` + toolsRef + `, args: [echo-late, 75s], readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}}]
---
apiVersion: v1
kind: Service
metadata: {name: late}
spec: {selector: {role: late}, ports: [{port: 80, targetPort: 8080}]}
---
`

// TestSlowPeers has pods use an upstream DNS server that takes 1.3 s, and a Service that takes 75 s.
//
//gate:release operations: it waits for the timeouts of conntrack and of the DNS cache
func TestSlowPeers(t *testing.T) {
	musl := buildWithMusl(t, "testdata/musl/lookup.c")
	c := ownCluster(t, 1)
	w := c.workers[0]
	var lastByte atomic.Uint32
	lastByte.Store(1)
	serveSlowly(t, c.desk, &lastByte)
	noError(t, w.Daemon.Kill())
	onWorker(t, w, fmt.Sprintf(`printf 'nameserver %s\nsearch .\n' >resolv.conf; mount --bind resolv.conf /etc/resolv.conf`, c.desk.IP))
	noError(t, w.Daemon.Start())
	c.importProgram(t, musl, "e2e/musl:1")
	p := space(t, c, "slow", lateEcho+webPod("udp", "w1", "client", "")+podWith(overTCP, "tcp", "w1", ""))

	var halfClosed net.Conn
	c.await(t, 10*time.Second, "the Service's endpoint", func(ctx context.Context) (err error) {
		halfClosed, err = w.Dial(ctx, "tcp", c.service(t, p.namespace, "late").Spec.ClusterIP+":80")
		return err
	})
	defer halfClosed.Close()
	_, err := io.WriteString(halfClosed, "request")
	noError(t, err)
	noError(t, halfClosed.(*net.TCPConn).CloseWrite())

	client := c.caller(t, p.namespace, "udp")
	noError(t, client.resolves(t.Context(), "corrected.outside.test", "192.0.2.1"))
	for _, pod := range []string{"udp", "tcp"} {
		t.Run("200 lookups in flight over "+pod, func(t *testing.T) {
			from := c.caller(t, p.namespace, pod)
			var lookups sync.WaitGroup
			for i := range 200 {
				lookups.Go(func() {
					if err := from.resolves(t.Context(), fmt.Sprintf("%s%d.outside.test", pod, i), "192.0.2.1"); err != nil {
						t.Error(err)
					}
				})
			}
			lookups.Wait()
		})
	}
	t.Run("musl under the search list of systemd-resolved", func(t *testing.T) {
		p.run(t, "run", "musl", "--image=e2e/musl:1", "--restart=Never", "--", "musl.outside.test")
		p.run(t, "wait", "--for=jsonpath={.status.containerStatuses[0].state.terminated}", "pod/musl", "--timeout=300s")
		if got := p.run(t, "logs", "musl"); strings.TrimSpace(got) != "found" {
			t.Error(got)
		}
	})
	lastByte.Store(2)
	t.Run("a late reply after a half-close", func(t *testing.T) {
		noError(t, halfClosed.SetDeadline(time.Now().Add(2*time.Minute)))
		if reply, err := io.ReadAll(halfClosed); err != nil || string(reply) != "request" {
			t.Errorf("%q, %v", reply, err)
		}
	})
	t.Run("a corrected record", func(t *testing.T) {
		c.await(t, 10*time.Second, "the new address", func(ctx context.Context) error {
			return client.resolves(ctx, "corrected.outside.test", "192.0.2.2")
		})
	})
}

// serveSlowly is a DNS server that takes 1.3 s. Each name has the address 192.0.2.lastByte, with a TTL of a day.
func serveSlowly(t *testing.T, m *machines.Machine, lastByte *atomic.Uint32) {
	var conn *net.UDPConn
	inNetworkOf(t, m, func(int) (err error) {
		conn, err = net.ListenUDP("udp4", &net.UDPAddr{Port: 53})
		return err
	})
	t.Cleanup(func() { conn.Close() })
	noError(t, conn.SetReadBuffer(1<<20))
	go func() {
		for buf := make([]byte, 1500); ; {
			var msg dnsmessage.Message
			n, from, err := conn.ReadFrom(buf)
			if err != nil || msg.Unpack(buf[:n]) != nil {
				return
			}
			msg.Response, msg.RecursionAvailable = true, true
			if q := msg.Questions[0]; q.Type == dnsmessage.TypeA {
				msg.Answers = []dnsmessage.Resource{{Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class, TTL: 86400},
					Body: &dnsmessage.AResource{A: [4]byte{192, 0, 2, byte(lastByte.Load())}}}}
			}
			time.AfterFunc(1300*time.Millisecond, func() {
				if data, err := msg.Pack(); err == nil {
					_, _ = conn.WriteTo(data, from) // the client reports a missing response
				}
			})
		}
	}()
}

// buildWithMusl compiles a static program with the C library of Alpine.
func buildWithMusl(t *testing.T, source string) string {
	gcc, musl := testenv.Program(t, "gcc"), testenv.Fetched(t, "musl")
	libs, err := filepath.Glob(musl + "/usr/lib/*-linux-musl")
	if err != nil || len(libs) != 1 {
		t.Fatalf("libraries in %s: %v, %v; want one directory", musl, libs, err)
	}
	lib, program := libs[0]+"/", filepath.Join(t.TempDir(), "musl")
	build := exec.Command(gcc, "-o", program, "-static", "-nostdlib", "-nostdinc", "-isystem", filepath.Join(musl, "usr/include", filepath.Base(lib)),
		lib+"crt1.o", lib+"crti.o", source, lib+"libc.a", "-lgcc", "-lgcc_eh", lib+"libc.a", lib+"crtn.o")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("compile %s: %v\n%s", source, err, out)
	}
	return program
}
