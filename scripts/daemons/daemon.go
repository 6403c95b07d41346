// Package daemons starts real programs, Shepherd's daemon first of all, for
// benchmarks, the demo and tests: on this machine or on one of package machines.
// What it starts ends with this program, however that ends, and is stopped by its
// process ID, never by its name.
package daemons

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/prometheus/procfs"

	"github.com/shepherd-project/shepherd/scripts/machines"
)

// Daemon is a program that runs in the background. It can be started again when
// it has ended. Its methods are safe for concurrent use; its fields are not to be
// changed while it runs.
type Daemon struct {
	Path string
	Args []string
	// Machine is where it runs; nil is this one.
	Machine *machines.Machine
	// Log is the file to which its output is appended.
	Log string
	// Change, if set, changes the command before each start.
	Change func(*exec.Cmd)

	mu   sync.Mutex
	cmd  *exec.Cmd     // nil before the first start
	done chan struct{} // closed when cmd was waited for
}

// Start starts the program with its arguments and further ones. It fails while it runs.
func (d *Daemon) Start(more ...string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.runningLocked() {
		return fmt.Errorf("start %s: it runs already, as process %d", d.Path, d.cmd.Process.Pid)
	}
	log, err := os.OpenFile(d.Log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close() // the program has its own
	cmd := exec.Command(d.Path, append(append([]string{}, d.Args...), more...)...)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{}
	if d.Change != nil {
		d.Change(cmd)
	}
	if err := d.Machine.Start(cmd); err != nil {
		return err
	}
	done := make(chan struct{})
	d.cmd, d.done = cmd, done
	go func() {
		defer close(done)
		_ = cmd.Wait() // how it ended is in ProcessState
	}()
	return nil
}

func (d *Daemon) runningLocked() bool {
	if d.cmd == nil {
		return false
	}
	select {
	case <-d.done:
		return false
	default:
		return true
	}
}

// Running says whether the program was started and has not ended.
func (d *Daemon) Running() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.runningLocked()
}

// Done is closed when the program that was started last has ended. It is nil if
// there was none.
func (d *Daemon) Done() <-chan struct{} {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.done
}

// PID is the process ID of the program that was started last, 0 if there was none.
func (d *Daemon) PID() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.cmd == nil {
		return 0
	}
	return d.cmd.Process.Pid
}

// ExitCode waits for the program's end, for so long at most. It is -1 if a signal
// ended it.
func (d *Daemon) ExitCode(within time.Duration) (int, error) {
	d.mu.Lock()
	cmd, done := d.cmd, d.done
	d.mu.Unlock()
	if cmd == nil {
		return 0, fmt.Errorf("%s was not started", d.Path)
	}
	select {
	case <-done:
		return cmd.ProcessState.ExitCode(), nil
	case <-time.After(within):
		return 0, fmt.Errorf("%s did not end within %v", d.Path, within)
	}
}

// Signal fails if the program does not run.
func (d *Daemon) Signal(sig os.Signal) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.runningLocked() {
		return fmt.Errorf("signal %v: %s does not run", sig, d.Path)
	}
	return d.cmd.Process.Signal(sig)
}

// Kill ends the program without a warning and waits for its end. It does nothing
// if it does not run.
func (d *Daemon) Kill() error {
	d.mu.Lock()
	cmd, done := d.cmd, d.done
	d.mu.Unlock()
	if cmd == nil {
		return nil
	}
	if err := cmd.Process.Kill(); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	<-done
	return nil
}

// Output is all that the program has written, over all of its starts.
func (d *Daemon) Output() string {
	text, err := os.ReadFile(d.Log)
	if err != nil {
		return err.Error()
	}
	return string(text)
}

// Tail is the end of its output, in lines: what is shown after a failure.
func (d *Daemon) Tail(count int) string {
	lines := strings.Split(strings.TrimSpace(d.Output()), "\n")
	return strings.Join(lines[max(0, len(lines)-count):], "\n")
}

// CPU is the processor time that the running program has used so far.
func (d *Daemon) CPU() (time.Duration, error) {
	proc, err := procfs.NewProc(d.PID())
	if err != nil {
		return 0, err
	}
	stat, err := proc.Stat()
	return time.Duration(stat.CPUTime() * float64(time.Second)), err
}

// Memory is the running program's resident memory in bytes.
func (d *Daemon) Memory() (int, error) {
	proc, err := procfs.NewProc(d.PID())
	if err != nil {
		return 0, err
	}
	status, err := proc.NewStatus()
	if err == nil && status.VmRSS == 0 {
		err = fmt.Errorf("process %d has no resident memory: it has ended", proc.PID)
	}
	return int(status.VmRSS), err
}

// FreeAddress is a loopback address for a server that sets SO_REUSEADDR, as those
// written in Go do. It stays taken for everybody else until this program ends: a
// socket is bound to it, and does not listen.
func FreeAddress() (string, error) {
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return "", fmt.Errorf("reserve a port: %w", err)
	}
	if err := syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1); err != nil {
		return "", errors.Join(fmt.Errorf("reserve a port: %w", err), syscall.Close(fd))
	}
	if err := syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}); err != nil {
		return "", errors.Join(fmt.Errorf("reserve a port: %w", err), syscall.Close(fd))
	}
	name, err := syscall.Getsockname(fd)
	if err != nil {
		return "", errors.Join(fmt.Errorf("reserve a port: %w", err), syscall.Close(fd))
	}
	return fmt.Sprintf("127.0.0.1:%d", name.(*syscall.SockaddrInet4).Port), nil
}

// Burn starts processes that take all the processor time that they get.
func Burn(count int) (burners []*Daemon, err error) {
	for range count {
		d := &Daemon{Path: "sh", Args: []string{"-c", "while :; do :; done"}, Log: os.DevNull}
		if err := d.Start(); err != nil {
			return burners, err
		}
		burners = append(burners, d)
	}
	return burners, nil
}

// KillAll ends them all, whatever becomes of one.
func KillAll(all []*Daemon) error {
	var errs []error
	for _, d := range all {
		errs = append(errs, d.Kill())
	}
	return errors.Join(errs...)
}
