package cloud

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// errViolation marks a call that a correct orchestrator never causes.
var errViolation = errors.New("violation")

func violation(format string, args ...any) error {
	return fmt.Errorf("%w: %s", errViolation, fmt.Sprintf(format, args...))
}

// staging is a disk's use on one node. It outlasts a forced detach.
type staging struct {
	serial  string
	targets map[string]bool
}

// begin checks a call against the volume's state, and performs it if it is a controller call.
func (c *Cloud) begin(call Call) (a Attachment, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	d := c.disks[call.Volume]
	if d == nil {
		return a, c.withoutDiskLocked(call)
	}
	if call.Direct {
		err = c.connectLocked(d, call)
		call.Serial = d.serial
	}
	if err == nil {
		err = d.check(call, c.lost[call.Node])
	}
	if err == nil {
		err = c.performLocked(d, call)
	}
	if errors.Is(err, errViolation) {
		c.violations = append(c.violations, fmt.Errorf("%s of %s on %q: %w", call.Method, call.Volume, call.Node, err))
	}
	if d.device != nil && d.node == call.Node {
		a = Attachment{Serial: d.serial, Device: d.device.Name()}
	}
	return a, err
}

// connectLocked does what a driver without ControllerPublishVolume leaves to its other calls.
func (c *Cloud) connectLocked(d *disk, call Call) error {
	if call.Method != Stage && call.Method != Delete || d.node == call.Node {
		return nil
	}
	if d.staged[d.node] != nil {
		return violation("still staged on %s", d.node)
	}
	if d.node != "" {
		if err := c.performLocked(d, Call{Method: Detach, Node: d.node}); err != nil {
			return err
		}
	}
	if call.Method == Delete {
		return nil
	}
	return c.performLocked(d, Call{Method: Attach, Node: call.Node})
}

func (c *Cloud) withoutDiskLocked(call Call) error {
	switch call.Method {
	case Create:
		d := &disk{path: filepath.Join(c.dir, call.Volume), block: call.Block, staged: map[string]*staging{}}
		source := c.disks[call.Source]
		if source == nil && call.Source != "" {
			return fmt.Errorf("source disk %s does not exist", call.Source)
		}
		if err := d.create(call.Size, source); err != nil {
			return err
		}
		c.disks[call.Volume] = d
	case Attach, Stage, Publish, Expand, NodeExpand:
		if !call.Inline {
			return fmt.Errorf("disk %s does not exist", call.Volume)
		}
	}
	return nil
}

// check enforces the volume lifecycle of the CSI specification, for a single-node volume.
func (d *disk) check(call Call, mayForce bool) error {
	s := d.staged[call.Node]
	switch call.Method {
	case Attach, Delete:
		if d.node != "" && d.node != call.Node {
			return violation("still attached to %s", d.node)
		}
	case Stage, Publish:
		switch {
		case d.node != call.Node:
			return violation("attached to %q", d.node)
		case call.Serial != d.serial:
			return violation("the publish context is not that of the current attachment")
		case s != nil && s.serial != d.serial:
			return violation("still staged from an earlier attachment")
		case s == nil && call.Method == Publish:
			return violation("not staged")
		}
	case NodeExpand:
		if s == nil {
			return violation("not staged")
		}
	case Unstage:
		if s != nil && len(s.targets) > 0 {
			return violation("still published at %v", s.targets)
		}
	case Detach:
		if d.node == call.Node && s != nil && !mayForce {
			return violation("still staged")
		}
	}
	return nil
}

func (c *Cloud) performLocked(d *disk, call Call) error {
	switch {
	case call.Method == Attach && d.node == "":
		if err := d.plug(); err != nil {
			return err
		}
		d.node, d.serial = call.Node, rand.Text()
	case call.Method == Detach && d.node == call.Node:
		d.node = ""
		if d.staged[call.Node] != nil {
			return d.revoke()
		}
		return d.unplug()
	case call.Method == Expand:
		return d.grow(call.Size)
	case call.Method == Delete:
		delete(c.disks, call.Volume)
		return errors.Join(d.close(), os.Remove(d.path))
	}
	return nil
}

// finish records the effect of a node call that has succeeded.
func (c *Cloud) finish(call Call) {
	c.mu.Lock()
	defer c.mu.Unlock()
	d := c.disks[call.Volume]
	if d == nil {
		return
	}
	if call.Direct {
		call.Serial = d.serial
	}
	switch s := d.staged[call.Node]; {
	case call.Method == Stage && s == nil:
		d.staged[call.Node] = &staging{serial: call.Serial, targets: map[string]bool{}}
	case call.Method == Publish && s != nil:
		s.targets[call.Path] = true
	case call.Method == Unpublish && s != nil:
		delete(s.targets, call.Path)
	case call.Method == Unstage:
		delete(d.staged, call.Node)
	}
}
