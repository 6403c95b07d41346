package treecopy

import (
	"context"
	"errors"
	"math"
	"net"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/host/disktest"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// move has the trees of both nodes. Each session is new on both sides, as after a crash.
type move struct {
	SendRequest
	receive ReceiveRequest
	// source and target are the first volume.
	source, target string
	// wrap may change the sender's connection.
	wrap func(net.Conn) net.Conn
}

func unlimited() (tree.Usage, error) {
	return tree.Usage{Bytes: math.MaxInt64, Files: math.MaxInt64}, nil
}

func tempDir(t testing.TB, disk string) string {
	dir, err := os.MkdirTemp(disk, "")
	must(t, err)
	t.Cleanup(func() { must(t, tree.Remove(context.Background(), dir)) })
	return dir
}

func newMove(t testing.TB, from, to string, names ...string) *move {
	m := &move{wrap: func(c net.Conn) net.Conn { return c }}
	m.Barrier = func(context.Context) error { return nil }
	m.Spare, m.receive.Spare = unlimited, unlimited
	from, to = tempDir(t, from), tempDir(t, to)
	m.Dir, m.receive.Dir = from, to
	for _, name := range append([]string{"data"}, names...) {
		m.Volumes = append(m.Volumes, Volume{name, filepath.Join(from, name)})
		m.receive.Volumes = append(m.receive.Volumes, Volume{name, filepath.Join(to, name)})
		must(t, os.Mkdir(filepath.Join(from, name), 0o755))
	}
	m.source, m.target = m.Volumes[0].Path, m.receive.Volumes[0].Path
	return m
}

// newMoveInMemory needs no loop device, so it suits the short tests.
func newMoveInMemory(t testing.TB, names ...string) *move {
	disk := disktest.Mount(t, "tmpfs", 256<<20)
	return newMove(t, disk, disk, names...)
}

func (m *move) at(name string) string { return filepath.Join(m.source, name) }

func socketPair(t testing.TB) (conns [2]net.Conn) {
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	must(t, err)
	for i, fd := range fds {
		file := os.NewFile(uintptr(fd), "socket")
		conns[i], err = net.FileConn(file)
		must(t, err, file.Close())
	}
	return conns
}

// session is a Sender with its receiver.
type session struct {
	*Sender
	// end closes the sender, and returns the receiver's result.
	end func() error
}

func (m *move) connect(t testing.TB) session {
	conns := socketPair(t)
	result := make(chan error, 1)
	go func() { result <- Receive(t.Context(), conns[1], m.receive) }()
	s, err := NewSender(m.wrap(conns[0]), m.SendRequest)
	must(t, err)
	s.settleTime = shortSettle
	s.space.capacity, s.namesMemory = 2, 100 // so that small trees use the disk as large ones do
	end := sync.OnceValue(func() error { return errors.Join(s.Close(), <-result) })
	t.Cleanup(func() { _ = end() })
	return session{s, end}
}

// settle waits until only the ctimes can show a later change.
func settle(t testing.TB) {
	start := time.Now()
	testenv.Until(t, "the files have settled", func() bool { return time.Since(start) > 2*shortSettle })
}

func (s session) ahead(t testing.TB) Report {
	t.Helper()
	report, err := s.CopyAhead(t.Context())
	must(t, err)
	return report
}

// finish ends a session, and requires equal trees.
func (m *move) finish(t testing.TB, s session) Report {
	t.Helper()
	report, err := s.Finish(t.Context())
	must(t, err, s.end())
	for i, v := range m.Volumes {
		disktest.Compare(t, disktest.Describe(t, m.receive.Volumes[i].Path), disktest.Describe(t, v.Path))
	}
	return report
}

// tamperedConn shows each write to a function, which may change or refuse it.
type tamperedConn struct {
	net.Conn
	write func(data []byte) (int, error)
}

func (c tamperedConn) Write(data []byte) (int, error) { return c.write(data) }

// cutAfter breaks a connection in the middle of whatever it carries.
func cutAfter(limit int) func(net.Conn) net.Conn {
	return func(c net.Conn) net.Conn {
		return tamperedConn{c, func(data []byte) (int, error) {
			n, err := c.Write(data[:min(len(data), limit)])
			if limit -= n; n < len(data) {
				return n, errors.Join(err, c.Close(), net.ErrClosed)
			}
			return n, err
		}}
	}
}
