package network

import (
	"errors"
	"io"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

func (l *resetLab) unsent(t *testing.T) int64 {
	bytes, err := l.b.Unsent("pod-b")
	check(t, err)
	return bytes
}

func TestSlowReadersGetAllData(t *testing.T) {
	const size, buffer = 200 << 10, 32 << 10
	inBothFamilies(t, func(t *testing.T, l *resetLab) {
		all := l.connectAll(t, l.podB, l.ipB.String())
		if got := l.unsent(t); got != 0 {
			t.Errorf("idle connections have %d unsent bytes", got)
		}
		for _, s := range all {
			check(t, s.server.SetWriteBuffer(1<<20), s.client.SetReadBuffer(buffer))
			_, err := s.server.Write(make([]byte, size))
			check(t, err, s.server.Close(), s.client.SetReadDeadline(time.Now().Add(patience)))
		}
		for who, s := range all {
			before := l.unsent(t)
			if before == 0 {
				t.Fatalf("nothing is unsent before %s reads", who)
			}
			_, err := io.CopyN(io.Discard, s.client, size-1)
			check(t, err)
			testenv.Until(t, "less unsent data", func() bool { return l.unsent(t) < before })
		}
		testenv.Until(t, "the last ACK", func() bool { return l.unsent(t) == 0 })
		check(t, l.b.RemovePod(t.Context(), "pod-b"))
		l.sync(t)
		for who, s := range all {
			if rest, err := io.ReadAll(s.client); len(rest) != 1 || err != nil {
				t.Errorf("%s reads %d more bytes and %v, want the last byte and a normal close", who, len(rest), err)
			}
		}
		if got := l.unsent(t); got != 0 {
			t.Errorf("a removed pod has %d unsent bytes", got)
		}
	})
}

func TestFINToADeadPeerIsNoUnsentData(t *testing.T) {
	inBothFamilies(t, func(t *testing.T, l *resetLab) {
		at := netip.AddrPortFrom(l.ipB, 5432).String()
		s := listenAt(t, l.podB, at)(l.podA, at)
		shell(t, l.podA, "ip link set eth0 down")
		check(t, s.server.Close())
		if got := l.unsent(t); got != 0 {
			t.Errorf("%d unsent bytes", got)
		}
	})
}

// The subflow's own queue is empty while the reader's window is closed.
//
//gate:optional a kernel may lack Multipath TCP
func TestMultipathDataIsUnsentToo(t *testing.T) {
	const size = 1 << 20
	inBothFamilies(t, func(t *testing.T, l *resetLab) {
		at := netip.AddrPortFrom(l.ipB, 5432).String()
		var listener net.Listener
		var client net.Conn
		enable := func() error { return os.WriteFile("/proc/sys/net/mptcp/enabled", []byte("1"), 0) }
		err := inNetNS(l.podB, func() (err error) {
			if err = enable(); err == nil {
				listener, err = net.Listen("tcp", at)
			}
			return err
		})
		if errors.Is(err, fs.ErrNotExist) {
			t.Skip("the kernel has no Multipath TCP")
		}
		check(t, err, inNetNS(l.podA, func() (err error) {
			var dialer net.Dialer
			dialer.SetMultipathTCP(true)
			if err = enable(); err == nil {
				client, err = dialer.Dial("tcp", at)
			}
			return err
		}))
		defer client.Close()
		server, err := listener.Accept()
		check(t, err, listener.Close(), server.(*net.TCPConn).SetWriteBuffer(2*size))
		if multipath, err := server.(*net.TCPConn).MultipathTCP(); !multipath {
			t.Fatalf("the connection is plain TCP: %v", err)
		}
		_, err = server.Write(make([]byte, size))
		check(t, err, server.Close())
		if got := l.unsent(t); got < size/2 {
			t.Errorf("%d unsent bytes before the client reads", got)
		}
		_, err = io.Copy(io.Discard, client)
		check(t, err)
		testenv.Until(t, "the last ACK", func() bool { return l.unsent(t) == 0 })
	})
}
