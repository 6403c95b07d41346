// Package responder is the process that answers the DNS questions of a node's
// pods. It outlives the agent, which starts it, gives it its sockets and writes
// the file with the names.
//
// What the cluster itself knows it answers from that file. For the rest it asks
// other servers, once for all clients, and keeps the answers; when no server
// answers it gives old ones. It has no privileges: every byte that it reads
// comes from somebody who is not trusted.
//
// An upgrade loses no question: the next process reads the same sockets before
// this one stops to.
package responder

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/signal"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/internal/confine"
)

// The descriptors that the agent hands over.
const (
	fdReady = 3 // the process writes Ready to it, or why it cannot go on
	// FirstSocket is followed by all others. They stay open under these numbers, so
	// that the next process can be given them.
	FirstSocket = 4
)

// User is who a responder runs as: a number that no account, no container and no
// service manager is given by itself.
const User = 61053

// Ready is what the process says when it answers.
const Ready = "ready"

// Main runs the process: shepherd-dns DIR. DIR is all that it sees of the
// machine's files.
func Main(args []string) int {
	if len(args) != 2 {
		fmt.Fprintln(os.Stderr, "shepherd-dns is the node-local DNS server; the agent starts it")
		return 2
	}
	ready := os.NewFile(fdReady, "ready")
	if err := run(args[1], ready); err != nil {
		fmt.Fprint(ready, err)
		return 1
	}
	return 0
}

func run(dir string, ready *os.File) error {
	sockets, err := inherit()
	if err != nil {
		return err
	}
	counters, mapErr := mapCounters(dir)
	if err := confine.Process(dir, User); err != nil {
		return err
	}
	if mapErr != nil {
		say("DNS metrics are unavailable: %v", mapErr)
		counters = &Counters{}
	}
	signal.Ignore(syscall.SIGPIPE)
	reload := make(chan os.Signal, 1)
	signal.Notify(reload, syscall.SIGHUP)
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	r := newResponder(counters)
	if err := r.load(); err != nil {
		return err
	}
	go func() {
		for range reload {
			if err := r.load(); err != nil {
				say("keeping the previous DNS records: %v", err)
			}
		}
	}()
	if _, err := io.WriteString(ready, Ready); err != nil {
		return err
	}
	if err := ready.Close(); err != nil {
		return err
	}
	return r.Serve(ctx, sockets)
}

// load reads the names anew.
func (r *Responder) load() error {
	text, err := os.ReadFile("/" + NamesFile)
	if err != nil {
		return err
	}
	n, err := ReadNames(string(text))
	if err == nil {
		r.Set(n)
	}
	return err
}

// inherit finds the sockets that the process was started with.
func inherit() (s Sockets, err error) {
	for fd := FirstSocket; ; fd++ {
		kind, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_TYPE)
		if err != nil {
			break // the first that is none
		}
		unix.CloseOnExec(fd)
		f := os.NewFile(uintptr(fd), "socket "+strconv.Itoa(fd))
		s.files = append(s.files, f)
		if kind == unix.SOCK_STREAM {
			l, err := net.FileListener(f)
			if err != nil {
				return s, fmt.Errorf("take over the listener: %w", err)
			}
			s.Listener = l.(*net.TCPListener)
			continue
		}
		c, err := net.FilePacketConn(f)
		if err != nil {
			return s, fmt.Errorf("take over socket %d: %w", fd, err)
		}
		s.Packets = append(s.Packets, c.(*net.UDPConn))
	}
	if len(s.Packets) == 0 {
		return s, errors.New("no socket was handed over")
	}
	return s, nil
}

// LogSocket is where the agent listens for what the process has to say.
const LogSocket = "log"

// say tells the agent. Without one nobody is told.
func say(format string, args ...any) {
	c, err := net.Dial("unixgram", "/"+LogSocket)
	if err != nil {
		return
	}
	defer c.Close()
	_, _ = fmt.Fprintf(c, format, args...)
}
