// Package cloud is the block storage service behind the test driver scripts/internal/loopcsi. Disks are
// files, and an attachment is a loop device. It journals the driver's calls, records those that
// break the CSI order as violations, and lets a test intercept each one.
//
// It runs in the test's process and holds its loop devices with the autoclear flag, so the kernel
// frees them however the test ends.
package cloud

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"
)

// Cloud is safe for concurrent use.
type Cloud struct {
	dir      string
	listener net.Listener

	mu         sync.Mutex
	disks      map[string]*disk
	lost       map[string]bool // nodes that may lose a disk that is still staged
	intercept  func(Call) Fault
	journal    []string
	violations []error
}

// Start creates dir, and serves the API on a socket in it.
func Start(dir string) (*Cloud, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	listener, err := net.Listen("unix", filepath.Join(dir, socketName))
	if err != nil {
		return nil, err
	}
	c := &Cloud{dir: dir, listener: listener, disks: map[string]*disk{}, lost: map[string]bool{}}
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				if call, err := c.serve(conn); err != nil {
					c.log(call, "lost the driver: "+err.Error())
				}
			}()
		}
	}()
	return c, nil
}

// Close releases all loop devices. One that is mounted goes with its last mount.
func (c *Cloud) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	errs := []error{c.listener.Close()}
	for _, d := range c.disks {
		errs = append(errs, d.close())
	}
	clear(c.disks)
	return errors.Join(errs...)
}

// serve is the other end of Client.Do.
func (c *Cloud) serve(conn net.Conn) (call Call, err error) {
	in, out := json.NewDecoder(conn), json.NewEncoder(conn)
	if err := in.Decode(&call); err != nil {
		return call, err
	}
	r := response{Fault: c.fault(call)}
	if r.Fault != None {
		return call, out.Encode(r)
	}
	if r.Attachment, err = c.begin(call); err != nil {
		c.log(call, err.Error())
		return call, out.Encode(response{Error: err.Error()})
	}
	if err := errors.Join(out.Encode(r), in.Decode(&r)); err != nil {
		return call, err
	}
	if r.Error != "" {
		c.log(call, r.Error)
		return call, out.Encode(r)
	}
	c.finish(call)
	c.log(call, "ok")
	call.Done = true
	return call, out.Encode(response{Fault: c.fault(call)})
}

// Intercept has fn called before each call, and again after its success. The driver waits while fn
// blocks. Nil removes it.
func (c *Cloud) Intercept(fn func(Call) Fault) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.intercept = fn
}

func (c *Cloud) fault(call Call) Fault {
	c.mu.Lock()
	intercept := c.intercept
	c.mu.Unlock()
	if intercept == nil {
		return None
	}
	f := intercept(call)
	if f != None {
		c.log(call, "injected: "+string(f))
	}
	return f
}

func (c *Cloud) log(call Call, result string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.journal = append(c.journal, fmt.Sprintf("%s %s %.12s %s: %s", time.Now().Format("15:04:05.000"), call.Method, call.Volume, call.Node, result))
}

// Drain returns the journal and the violations since the previous Drain.
func (c *Cloud) Drain() (journal []string, violations error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	journal, violations = c.journal, errors.Join(c.violations...)
	c.journal, c.violations = nil, nil
	return journal, violations
}

// Disks returns the names of all disks.
func (c *Cloud) Disks() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Sorted(maps.Keys(c.disks))
}

// AllowForcedDetach sets whether a disk may be detached from the node while it is staged there.
func (c *Cloud) AllowForcedDetach(node string, allow bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lost[node] = allow
}

// PowerOff drops the file data that the node has not synced, and forgets its mounts. Its disks stay
// attached, as new devices.
func (c *Cloud) PowerOff(node string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	var errs []error
	for _, d := range c.disks {
		delete(d.staged, node)
		if d.node == node {
			errs = append(errs, d.revoke(), d.plug())
		}
	}
	return errors.Join(errs...)
}
