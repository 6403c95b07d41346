// Package dns keeps a responder running on the node: a small process that
// answers the DNS questions of the node's pods, and outlives the agent.
//
// The agent opens the sockets, which takes privileges that the process does not
// have, and holds them too: when the process dies, what is asked meanwhile waits
// for the next one. The next agent takes them from the process. A process of
// another version is replaced: its successor reads the same sockets before it is
// told to stop, so nobody's question is lost.
//
// What the process knows is in one file that is replaced whole; see package
// responder.
package dns

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/agent/dns/responder"
	"github.com/shepherd-project/shepherd/agent/internal/systemd"
	"github.com/shepherd-project/shepherd/agent/runtime/cgroup"
	"github.com/shepherd-project/shepherd/agent/runtime/shim"
	"github.com/shepherd-project/shepherd/agent/tree"
	"github.com/shepherd-project/shepherd/api/atomicfile"
)

// memoryLimit is that of the responder, which takes a small part of it.
const memoryLimit = 256 << 20

// ErrProgram is returned when shepherd-dns is missing or does not start.
var ErrProgram = errors.New("cannot run the program shepherd-dns")

// Config says where the responder is.
type Config struct {
	// Dir holds what the process sees, and its record. It must not outlive a
	// restart of the machine. Absolute.
	Dir string
	// Program is the shepherd-dns binary.
	Program string
	// CgroupRoot is the cgroup of the process, relative to the mount point.
	CgroupRoot string
	// Scope, if not nil, takes new processes instead.
	Scope *systemd.Scope
	// Logger may be nil.
	Logger hclog.Logger
}

// Keeper keeps the responder. It is for one caller at a time.
type Keeper struct {
	cfg    Config
	logger hclog.Logger
	bootID string
	group  cgroup.Group
	null   *os.File

	adopted bool
	current string // the hash of the program when this agent came
	process *process
	sockets sockets
	written []byte // the file with the names
	silent  int    // how many times in a row the responder did not answer
	log     *net.UnixConn
}

// New opens the keeper. It starts nothing.
func New(c Config) (*Keeper, error) {
	if c.Logger == nil {
		c.Logger = hclog.NewNullLogger()
	}
	for what, path := range map[string]string{"directory": c.Dir, "program": c.Program} {
		if !filepath.IsAbs(path) {
			return nil, fmt.Errorf("%s of the node-local DNS server %q: not an absolute path", what, path)
		}
	}
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return nil, fmt.Errorf("read boot ID: %w", err)
	}
	h, err := cgroup.Detect()
	if err != nil {
		return nil, err
	}
	null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	return &Keeper{cfg: c, logger: c.Logger, bootID: strings.TrimSpace(string(boot)), group: h.Group(c.CgroupRoot), null: null}, nil
}

// Close lets go of the responder: it goes on answering.
func (k *Keeper) Close() error {
	errs := []error{k.sockets.close(), k.null.Close()}
	if k.log != nil {
		errs = append(errs, k.log.Close())
	}
	k.sockets, k.log = nil, nil
	return errors.Join(errs...)
}

// Ended is closed when the responder has ended; nil while there is none.
func (k *Keeper) Ended() <-chan struct{} {
	if k.process == nil {
		return nil
	}
	return k.process.done
}

// Running reports whether there is a responder, perhaps of an earlier version.
func (k *Keeper) Running() bool { return k.process != nil && k.process.alive() }

// Down reports whether there is certainly no responder. That of an earlier agent may run, although
// Sync has failed before it could adopt it.
func (k *Keeper) Down() bool {
	if k.adopted {
		return !k.Running()
	}
	_, err := os.Stat(k.recordPath())
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

// Sync makes a responder of the program as it is now answer with these names at
// the address. The machine should have the address afterwards, not before:
// servers that take each address as it comes would have taken it.
func (k *Keeper) Sync(ctx context.Context, address netip.Addr, names *responder.Names) error {
	if err := k.find(); err != nil {
		return err
	}
	if err := k.write(names); err != nil {
		return err
	}
	if !k.Running() {
		k.process = nil // else Ended would fire without a pause while no other one starts
	}
	if k.current == "" {
		var err error
		if k.current, err = hash(k.cfg.Program); err != nil {
			return fmt.Errorf("%w: %w", ErrProgram, err)
		}
	}
	fresh, err := k.open(address)
	if err != nil {
		return err
	}
	if k.Running() && k.process.Program == k.current && !fresh && k.well(ctx) {
		return nil
	}
	return k.replace(ctx)
}

const (
	// patience is how long the responder has to answer, maxSilent how many times in a
	// row it may not.
	patience  = time.Second
	maxSilent = 3
)

// well says whether the responder still answers. One that hangs is ended: its
// successor has its sockets, and what was asked meanwhile.
func (k *Keeper) well(ctx context.Context) bool {
	err := probe(ctx, k.sockets.address())
	if err == nil || ctx.Err() != nil {
		k.silent = 0
		return true
	}
	if k.silent++; k.silent < maxSilent {
		return true
	}
	k.silent = 0
	k.logger.Error("the node-local DNS server does not respond: restarting it", "pid", k.process.PID, "error", err)
	if err := k.process.kill(); err != nil {
		k.logger.Error("stop the node-local DNS server", "error", err)
	}
	return false
}

// probe sends the shortest question: it has no name, and is refused.
func probe(ctx context.Context, address netip.Addr) error {
	c, err := new(net.Dialer).DialContext(ctx, "udp", netip.AddrPortFrom(address, port).String())
	if err != nil {
		return err
	}
	defer c.Close()
	if err := c.SetDeadline(time.Now().Add(patience)); err != nil {
		return err
	}
	if _, err := c.Write([]byte{0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0}); err != nil {
		return err
	}
	_, err = c.Read(make([]byte, 512))
	return err
}

// find adopts what an earlier agent has left, once.
func (k *Keeper) find() error {
	if k.adopted {
		return nil
	}
	// An earlier version made the directory with its umask.
	if err := errors.Join(os.MkdirAll(k.view(), 0o755), os.Chmod(k.view(), 0o755)); err != nil {
		return fmt.Errorf("directory of the node-local DNS server: %w", err)
	}
	if err := k.listen(); err != nil {
		return err
	}
	p, s, err := k.adopt()
	if err != nil {
		k.logger.Warn("cannot take over the sockets of the previous DNS server: queries may be lost while it is replaced", "error", err)
	}
	k.process, k.sockets = p, s
	k.current, k.adopted = "", true
	return nil
}

// open makes the sockets that are missing, and says whether there are others now
// than the process has.
func (k *Keeper) open(address netip.Addr) (fresh bool, err error) {
	if k.sockets.address() != address {
		s, err := openQueues(address)
		if err != nil {
			return false, err
		}
		if err := k.sockets.close(); err != nil {
			k.logger.Warn("old sockets", "error", err)
		}
		k.sockets, fresh = s, true
	}
	if k.sockets.complete() {
		return fresh, nil
	}
	l, err := openListener(address)
	if errors.Is(err, ErrTaken) {
		k.logger.Warn("DNS over TCP is unavailable", "error", err)
		return fresh, nil
	}
	if err != nil {
		return fresh, err
	}
	k.sockets = append(k.sockets, l)
	return true, nil
}

// replace starts a responder and then stops the one before.
func (k *Keeper) replace(ctx context.Context) error {
	group := k.group
	if s := k.cfg.Scope; s != nil && s.Ensure() == nil { // the agent reports a failure
		group = s.Group("dns")
	}
	if err := group.Create(cgroup.Resources{MemoryLimit: memoryLimit}); err != nil {
		return err
	}
	p, err := k.start(ctx, k.sockets, group)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrProgram, err)
	}
	old := k.process
	k.process, k.current = p, p.Program
	if err := shim.WriteRecord(k.recordPath(), p.record); err != nil {
		return err
	}
	k.logger.Info("the node-local DNS server is ready", "address", k.sockets.address(), "pid", p.PID)
	if old == nil {
		return nil
	}
	return old.stop()
}

// write replaces the file with the names and has it read.
func (k *Keeper) write(names *responder.Names) error {
	var b bytes.Buffer
	if err := names.Write(&b); err != nil {
		return err
	}
	if bytes.Equal(b.Bytes(), k.written) {
		return nil
	}
	path := filepath.Join(k.view(), responder.NamesFile)
	if err := atomicfile.Write(path, b.Bytes(), 0o644); err != nil {
		return fmt.Errorf("write DNS records: %w", err)
	}
	if k.process != nil {
		if err := ignoreDone(k.process.p.Signal(syscall.SIGHUP)); err != nil {
			return fmt.Errorf("notify the node-local DNS server: %w", err)
		}
	}
	k.written = b.Bytes()
	return nil
}

// listen takes what the process has to say.
func (k *Keeper) listen() error {
	if k.log != nil {
		_ = k.log.Close() // its file is gone
	}
	path := filepath.Join(k.view(), responder.LogSocket)
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("log of the node-local DNS server: %w", err)
	}
	c, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path, Net: "unixgram"})
	if err != nil {
		return fmt.Errorf("log of the node-local DNS server: %w", err)
	}
	k.log = c
	go func() {
		buf := make([]byte, 1024)
		for {
			n, err := c.Read(buf)
			if err != nil {
				return // closed
			}
			k.logger.Warn(string(buf[:n]))
		}
	}()
	return os.Chmod(path, 0o666)
}

// stopTimeout is how long a responder may still answer what it has read.
const stopTimeout = 10 * time.Second

// Stop ends the responder, if there is one.
func (k *Keeper) Stop(ctx context.Context) error {
	if !k.adopted {
		p, s, err := k.adopt()
		if err != nil && p == nil {
			return err
		}
		k.process, k.sockets = p, s
	}
	err := k.sockets.close()
	k.sockets, k.adopted, k.written = nil, false, nil
	if p := k.process; p != nil {
		err = errors.Join(err, p.stop())
		select {
		case <-p.done:
		case <-time.After(stopTimeout):
			err = errors.Join(err, p.kill())
		case <-ctx.Done():
			return errors.Join(err, ctx.Err())
		}
		k.process = nil
	}
	if k.group.Exists() {
		err = errors.Join(err, k.group.Kill(ctx), k.group.Remove())
	}
	return errors.Join(err, tree.Remove(ctx, k.cfg.Dir))
}
