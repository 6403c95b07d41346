package proxy

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/signal"
	"runtime/debug"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/host/confine"
	"github.com/shepherd-project/shepherd/agent/network/policy"
	"github.com/shepherd-project/shepherd/api/base/residency"
	"github.com/shepherd-project/shepherd/api/ingress/routetable"
)

const (
	// Name is argv[0] of the proxy. The other arguments are its identity for Reply.Program, the
	// directory for its log, and its memory limit in bytes. It listens for the agent at SocketName in
	// its working directory, and then writes Ready, or an error, to descriptor 3.
	Name  = "shepherd-proxy"
	Ready = "ready"
	// User is who the proxy runs as.
	User = policy.ProxyUser

	// connectionBytes is the memory that is planned for a connection and its request.
	connectionBytes = 96 << 10
	maxRequestBytes = 256 << 20
	// terminateTimeout is how long the proxy drains after SIGTERM.
	terminateTimeout = 10 * time.Second
)

// SocketName names the control socket of a process.
func SocketName(pid int) string { return strconv.Itoa(pid) + ".sock" }

// The proxy is the agent's own program under another name. It starts here, not in main, so that
// this works in every program that links the agent, and later packages allocate nothing.
func init() {
	if len(os.Args) != 4 || os.Args[0] != Name {
		return
	}
	ready := os.NewFile(3, "ready")
	if err := run(os.Args[1], os.Args[2], os.Args[3], ready); err != nil {
		fmt.Fprint(ready, err)
		os.Exit(1)
	}
	os.Exit(0)
}

func run(program, logDir, memoryLimit string, ready *os.File) error {
	memory, err := strconv.ParseInt(memoryLimit, 10, 64)
	if err != nil {
		return fmt.Errorf("memory limit: %w", err)
	}
	debug.SetMemoryLimit(memory * 3 / 4) // the rest is for the kernel's socket buffers
	files, err := raiseFileLimit()
	if err != nil {
		return err
	}
	_ = os.WriteFile("/proc/self/comm", []byte(Name), 0) // only for ps, which would show "exe"
	control, err := net.ListenUnix("unix", &net.UnixAddr{Net: "unix", Name: SocketName(os.Getpid())})
	if err != nil {
		return err
	}
	residency.ReleaseProgram()
	time.Local = time.UTC // the zone files are outside the new root
	// The additional system calls rotate the log, and find the free space for request bodies.
	if err := confine.Process(logDir, User, unix.SYS_RENAMEAT, unix.SYS_RENAMEAT2, unix.SYS_NEWFSTATAT, unix.SYS_FSTATFS); err != nil {
		return err
	}
	// A connection needs a descriptor, and so do its backend's and an idle one.
	s := newServer(int(min(memory/connectionBytes, files/3)), newAccessLog("/"+LogFile))
	defer s.log.flush()
	c := &controller{server: s, program: program, exit: make(chan struct{}, 1)}
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGTERM)
	signal.Ignore(syscall.SIGHUP)
	go c.serve(control)
	if _, err := io.WriteString(ready, Ready); err != nil {
		return err
	}
	if err := ready.Close(); err != nil {
		return err
	}
	for {
		select {
		case <-signals:
			c.drain(terminateTimeout)
		case <-c.exit:
			return nil
		}
	}
}

// raiseFileLimit returns the limit of open files, which stays as it is without CAP_SYS_RESOURCE.
func raiseFileLimit() (int64, error) {
	const wanted = 1 << 18
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		return 0, fmt.Errorf("read the limit of open files: %w", err)
	}
	if limit.Cur >= wanted || unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: wanted, Max: wanted}) == nil {
		return wanted, nil
	}
	return int64(limit.Cur), nil
}

// controller serves the agent's requests.
type controller struct {
	server  *Server
	program string
	exit    chan struct{}
}

func (c *controller) serve(l *net.UnixListener) {
	for {
		agent, err := l.AcceptUnix()
		if err != nil {
			c.server.log.error("accept the agent: " + err.Error())
			time.Sleep(time.Second)
			continue
		}
		go func() {
			defer agent.Close()
			link := &agentLink{UnixConn: agent}
			for c.handle(link) == nil { // an error is the agent's exit, or is reported by the agent
			}
		}()
	}
}

// agentLink is the connection of one agent.
type agentLink struct {
	*net.UnixConn
	// table is the last one that was applied. Its certificates are empty, because they would only take memory.
	table *routetable.Table
}

func (agent *agentLink) keep(applied *Request) {
	agent.table = applied.Table
	if applied.Patch == nil || len(applied.Patch.Certificates.Set) > 0 {
		agent.table = applied.Table.WithoutCertificates(func(_ string, c routetable.Certificate) bool { return c.Chain != nil })
	}
}

func (c *controller) handle(agent *agentLink) error {
	var request Request
	fds, err := Receive(agent.UnixConn, &request, maxRequestBytes)
	if err != nil {
		return err
	}
	reply := Reply{Program: c.program, Patches: true}
	sockets, err := listenersOf(fds)
	if err == nil && request.Patch != nil {
		request.Table, err = request.Patch.Apply(agent.table)
	}
	if err == nil && request.Table != nil {
		reply.Warnings, err = c.server.apply(request.Table, sockets)
		if err == nil {
			agent.keep(&request)
		}
	} else {
		closeAll(sockets)
	}
	var copies []int
	if err == nil && request.Sockets {
		copies, err = c.server.copySockets()
		defer CloseDescriptors(copies)
	}
	if err == nil && request.BackendCheck != nil {
		reply.Check, err = c.server.check(request.BackendCheck)
	}
	if err != nil {
		reply.Error = err.Error()
	}
	if request.Stats {
		reply.Stats = c.server.stats()
	}
	if request.Traffic {
		reply.Traffic = c.server.traffic(time.Now())
	}
	if request.Watch != nil {
		reply.Trial = c.server.watch(request.Watch)
	}
	if request.Drain > 0 {
		c.drain(request.Drain)
	}
	reply.Draining = c.server.draining.Load()
	return Send(agent.UnixConn, &reply, copies)
}

func (c *controller) drain(timeout time.Duration) {
	done := c.server.drain()
	go func() {
		select {
		case <-done:
		case <-time.After(timeout):
		}
		c.exit <- struct{}{}
	}()
}

// listenersOf takes ownership of the descriptors.
func listenersOf(fds []int) (sockets []*net.TCPListener, failed error) {
	for _, fd := range fds {
		f := os.NewFile(uintptr(fd), "listener")
		l, err := net.FileListener(f)
		if tcp, ok := l.(*net.TCPListener); ok {
			sockets = append(sockets, tcp)
		}
		failed = errors.Join(failed, err, f.Close())
	}
	return sockets, failed
}

// copySockets avoids TCPListener.File, which would make the shared socket blocking.
func (s *Server) copySockets() (fds []int, failed error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, l := range s.sockets {
		raw, err := l.SyscallConn()
		if err != nil {
			return fds, err
		}
		err = raw.Control(func(fd uintptr) {
			var copied int
			if copied, failed = unix.FcntlInt(fd, unix.F_DUPFD_CLOEXEC, 0); failed == nil {
				fds = append(fds, copied)
			}
		})
		if err != nil || failed != nil {
			return fds, errors.Join(err, failed)
		}
	}
	return fds, nil
}
