package harness

import (
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/shepherd-project/shepherd/scripts/daemons"
)

// Fault is a way in which a cluster loses a member.
type Fault string

const (
	// Kill sends SIGKILL.
	Kill Fault = "kill"
	// Stop sends SIGSTOP.
	Stop Fault = "stop"
	// Cut drops the packets of the member's machine. It needs Site.Separate.
	Cut Fault = "cut"
	// Freeze hangs the member's file system. It needs Site.MountDisks.
	Freeze Fault = "freeze"
)

// Inject takes a member away. It does not wait for a killed one to end.
func (f Fault) Inject(member *daemons.Daemon, at Place) error {
	switch f {
	case Kill:
		return member.Signal(syscall.SIGKILL)
	case Stop:
		return member.Signal(syscall.SIGSTOP)
	case Cut:
		return at.Machine.Unplug()
	case Freeze:
		return at.Disk.Freeze()
	}
	return fmt.Errorf("unknown fault %q", f)
}

// Undo brings the member back. One whose disk hung must end with a failure, and is then started again.
func (f Fault) Undo(member *daemons.Daemon, at Place) error {
	switch f {
	case Kill:
		<-member.Done()
		return member.Start()
	case Stop:
		return member.Signal(syscall.SIGCONT)
	case Cut:
		return at.Machine.Plug()
	case Freeze:
		return restartThawed(member, at.Disk)
	}
	return fmt.Errorf("unknown fault %q", f)
}

func restartThawed(member *daemons.Daemon, disk *Disk) error {
	if err := disk.Thaw(); err != nil {
		return err
	}
	code, err := member.ExitCode(20 * time.Second)
	if err != nil {
		return errors.Join(fmt.Errorf("the leader whose disk hung: %w", err), member.Kill())
	}
	if code == 0 {
		return errors.New("the leader whose disk hung ended without a failure")
	}
	return member.Start()
}
