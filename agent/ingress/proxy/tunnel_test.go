package proxy

import (
	"bufio"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/api/ingress/cowmap"
	"github.com/shepherd-project/shepherd/api/ingress/routetable"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// tunnelSide is an application at one end of a tunnel.
type tunnelSide struct {
	net.Conn
	tcp *net.TCPConn
}

func openTunnel(t *testing.T, kind string, change func(*routetable.Table)) (client, backend tunnelSide) {
	const upgrade = "Connection: Upgrade\r\nUpgrade: raw\r\n\r\n"
	l := must(net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}))
	defer l.Close()
	f := newFixture(t, addressOf(l.Addr()))
	front := &f.table.Listeners[0]
	switch kind {
	case "upgrade with TLS":
		front.TLS, front.Hosts[0].Certificates = true, []string{"web"}
		f.table.Certificates = cowmap.Of(map[string]routetable.Certificate{"web": selfSigned("web")})
	case "passthrough":
		front.TLS, front.Hosts[0].Passthrough = true, &routetable.Passthrough{Backend: "web"}
	}
	change(&f.table)
	f.apply()

	client.Conn = f.dial("")
	client.tcp = client.Conn.(*net.TCPConn)
	if kind == "upgrade with TLS" {
		client.Conn = tls.Client(client.tcp, &tls.Config{ServerName: "web", InsecureSkipVerify: true})
	}
	must(0, client.SetDeadline(time.Now().Add(time.Minute)))
	must(io.WriteString(client, "GET / HTTP/1.1\r\nHost: web\r\n"+upgrade))
	accepted := must(l.AcceptTCP())
	t.Cleanup(func() { accepted.Close() })
	must(0, accepted.SetDeadline(time.Now().Add(time.Minute)))
	must(http.ReadRequest(bufio.NewReader(accepted)))
	must(io.WriteString(accepted, "HTTP/1.1 101 Switching Protocols\r\n"+upgrade))
	must(http.ReadResponse(bufio.NewReader(client), nil))
	return client, tunnelSide{accepted, accepted}
}

func inEachTunnel(t *testing.T, change func(*routetable.Table), test func(t *testing.T, client, backend tunnelSide)) {
	for _, kind := range []string{"upgrade", "upgrade with TLS", "passthrough"} {
		t.Run(kind, func(t *testing.T) {
			client, backend := openTunnel(t, kind, change)
			test(t, client, backend)
		})
	}
}

func asItIs(*routetable.Table) {}

// readWithPings reads slowly until the end, and sends a byte after each read. Like any program, it gets a reset
// from either call.
func readWithPings(c net.Conn) (total int, err error) {
	buffer := make([]byte, 32<<10)
	for {
		n, err := c.Read(buffer)
		if total += n; err != nil {
			return total, err
		}
		if _, err := c.Write([]byte{0}); errors.Is(err, syscall.ECONNRESET) {
			return total, err
		}
		time.Sleep(time.Millisecond)
	}
}

func TestReaderThatIsBehindGetsAllData(t *testing.T) {
	for name, byClient := range map[string]bool{"the backend closes": false, "the client closes": true} {
		t.Run(name, func(t *testing.T) {
			inEachTunnel(t, asItIs, func(t *testing.T, reader, writer tunnelSide) {
				if byClient {
					reader, writer = writer, reader
				}
				// The reader takes only as much as is needed for the rest, and the FIN, to reach the proxy.
				const size = 1500 << 10
				must(0, reader.tcp.SetReadBuffer(64<<10))
				go func() {
					_, _ = writer.Write(make([]byte, size)) // the reader's count shows an error
					_ = writer.tcp.CloseWrite()
				}()
				early := 0
				isSending := func() bool {
					state := must(tcpInfo(writer.tcp)).State
					return state == unix.BPF_TCP_ESTABLISHED || state == unix.BPF_TCP_FIN_WAIT1
				}
				for isSending() && early < size {
					early += must(reader.Read(make([]byte, 16<<10)))
					time.Sleep(10 * time.Millisecond)
				}
				must(0, writer.tcp.Close())
				if rest, err := readWithPings(reader); early+rest != size || !errors.Is(err, io.EOF) {
					t.Errorf("the reader gets %d of %d bytes, and then %v", early+rest, size, err)
				}
			})
		})
	}
}

// A ping that reaches a closed socket destroys the data that is still in it.
func TestCutTunnelNeverEndsNormally(t *testing.T) {
	for range 10 {
		inEachTunnel(t, asItIs, func(t *testing.T, client, backend tunnelSide) {
			const size = 1500 << 10
			must(0, client.tcp.SetReadBuffer(64<<10))
			go func() {
				_, _ = backend.Write(make([]byte, size)) // the client's count shows an error
				_ = backend.Close()
			}()
			if total, err := readWithPings(client); total != size && !errors.Is(err, syscall.ECONNRESET) {
				t.Errorf("the client gets %d of %d bytes, and then %v", total, size, err)
			}
		})
	}
}

func TestTunnelPassesAHalfClose(t *testing.T) {
	inEachTunnel(t, asItIs, func(t *testing.T, client, backend tunnelSide) {
		must(0, backend.tcp.CloseWrite())
		must(io.ReadAll(client))
		must(io.WriteString(client, "goodbye"))
		must(0, client.Close())
		want(t, string(must(io.ReadAll(backend))), "goodbye")
	})
}

func TestSenderLearnsThatItsPeerHasClosed(t *testing.T) {
	shortStall := func(table *routetable.Table) { table.Limits.StallTimeout = 200 * time.Millisecond }
	for name, unread := range map[string]int{"it has all data": 0, "it does not read": 512 << 10} {
		t.Run(name, func(t *testing.T) {
			inEachTunnel(t, shortStall, func(t *testing.T, client, backend tunnelSide) {
				must(0, backend.tcp.SetWriteBuffer(1<<20))
				must(backend.Write(make([]byte, unread)))
				must(0, backend.Close())
				testenv.Until(t, "a failed write", func() bool {
					_, err := client.Write([]byte{0})
					return errors.Is(err, syscall.EPIPE) || errors.Is(err, syscall.ECONNRESET)
				})
			})
		})
	}
}

func TestTunnelThatTimesOutIsReset(t *testing.T) {
	client, _ := openTunnel(t, "upgrade", func(table *routetable.Table) {
		table.Listeners[0].Hosts[0].Rules[0].Timeout = 2 * time.Second
	})
	if _, err := io.ReadAll(client); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("the client reads %v, want a reset", err)
	}
}
