// Package machine simulates machines on one network. Each has a disk, a wall clock and one daemon,
// which can be killed or frozen like a real process.
//
// Everything here is for the inside of rt.Run, and must be called outside any process.
package machine

import (
	"math/rand/v2"
	"net/netip"
	"runtime"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/scripts/sim/internal/disk"
	"github.com/shepherd-project/shepherd/scripts/sim/internal/rt"
)

// Machine is one computer.
type Machine struct {
	Name string
	IP   netip.Addr
	Disk *disk.Disk
	// Stall, if not zero, is the longest pause of the daemon's goroutines at a lock.
	Stall time.Duration
	// Straggle, if not zero, is the longest delay of a message whose connection is reset as it is sent.
	Straggle time.Duration

	net       *Network
	on        bool
	booted    time.Time
	wall      time.Duration
	processes []*Process
}

// Process is a program on a machine.
type Process struct {
	machine *Machine
	rt      rt.Process
	dead    bool
}

// On reports whether the machine has power.
func (m *Machine) On() bool { return m.on }

// PowerOn boots the machine. It starts no process.
func (m *Machine) PowerOn() {
	m.on, m.booted = true, time.Now()
	m.net.attach(m)
}

// PowerCut ends all processes and loses unsynced writes. Other machines hear nothing of it.
func (m *Machine) PowerCut() (disk.Loss, error) {
	for _, p := range m.processes {
		p.end()
	}
	m.on, m.processes = false, nil
	m.net.detach(m)
	return m.Disk.PowerCut()
}

// SetClock makes the wall clock wrong by offset.
func (m *Machine) SetClock(offset time.Duration) {
	m.wall = offset
	for _, p := range m.processes {
		p.rt.SetWall(offset)
	}
}

// Start runs main in a new process.
func (m *Machine) Start(main func()) *Process {
	p := &Process{machine: m}
	p.rt = rt.NewProcess(p)
	p.rt.SetWall(m.wall)
	m.processes = append(m.processes, p)
	p.Go(main)
	return p
}

// Go runs f in a goroutine of the process.
func (p *Process) Go(f func()) {
	defer p.rt.Enter().Enter()
	go f()
}

// Outside runs f in a goroutine of no process. A process needs it to kill itself.
func Outside(f func()) {
	defer rt.Process{}.Enter().Enter()
	go f()
}

// Freeze stops or continues the process, as SIGSTOP and SIGCONT do. Its kernel still accepts connections.
func (p *Process) Freeze(frozen bool) { p.rt.Freeze(frozen || p.dead) }

func (p *Process) end() {
	p.dead = true
	p.rt.Freeze(true)
}

// Kill ends the machine's daemon as SIGKILL does: no deferred function runs, and the kernel resets
// the connections. The page cache stays.
func (p *Process) Kill() error {
	if p.dead {
		return nil
	}
	p.end()
	err := p.machine.Disk.Release()
	p.machine.net.attach(p.machine)
	return err
}

// current returns the caller's process, or nil. It never returns to a goroutine of a dead process,
// which may still have been runnable.
func current() *Process {
	p, _ := rt.Owner().(*Process)
	if p != nil && p.dead {
		select {}
	}
	return p
}

func handle(c rt.Call) (uintptr, syscall.Errno) {
	m := current().machine
	if c.Trap == unix.SYS_CLOCK_GETTIME {
		*(*unix.Timespec)(c.Pointer(1)) = unix.NsecToTimespec(int64(time.Minute + time.Since(m.booted)))
		return 0, 0
	}
	return m.Disk.Handle(&c)
}

// preempt lets other goroutines run, and sometimes lets time pass. The goroutine leaves its process
// for that: it may own a lock that all processes share, so a kill must not stop it here.
func preempt() {
	p := rt.Owner().(*Process)
	if p.machine.Stall == 0 || rand.N(4) > 0 {
		runtime.Gosched()
		return
	}
	defer rt.Process{}.Enter().Enter()
	time.Sleep(rand.N(p.machine.Stall) >> rand.N(8))
}
