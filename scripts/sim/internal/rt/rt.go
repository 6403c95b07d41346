// Package rt is the interface to the deterministic runtime that package overlay makes. A program
// that calls it links only with that overlay.
//
// Inside Run, one goroutine runs at a time, until it blocks or a process takes a lock. So the
// simulation's own state needs no locks.
package rt

import (
	"context"
	"net"
	"syscall"
	"time"
	"unsafe"
)

// Run calls f in simulated time. The seed decides the order of goroutines and all random numbers.
// f must end the program, because the goroutines of killed processes never return.
//
//go:linkname Run runtime.simRun
func Run(seed uint64, f func())

// Collect collects garbage, which otherwise never happens. For a replay to be exact, the time of
// the call must not depend on the size of the heap.
//
//go:linkname Collect runtime.simCollect
func Collect()

// SetPreempt makes processes call f before one in every locks that they take. 0 turns that off.
//
//go:linkname SetPreempt runtime.simSetPreempt
func SetPreempt(every uint32, f func())

// SetNetwork replaces all dialing and listening of package net.
//
//go:linkname SetNetwork net.simSetNetwork
func SetNetwork(dial func(ctx context.Context, network, address string) (net.Conn, error), listen func(network, address string) (net.Listener, error))

// Process is a set of goroutines. A goroutine belongs to the process of its creator, and the
// function of a timer to the process that made the timer. The zero value is no process.
type Process struct{ p unsafe.Pointer }

// NewProcess returns a process without goroutines, for which Owner returns owner.
func NewProcess(owner any) Process { return Process{newProcess(owner)} }

// Enter moves the calling goroutine into the process, and returns the one that it was in.
func (p Process) Enter() Process { return Process{enter(p.p)} }

// Freeze stops or continues the process. Goroutines that are runnable go on until they block.
func (p Process) Freeze(frozen bool) { freeze(p.p, frozen) }

// SetWall makes time.Now wrong by offset in the process. Its monotonic reading stays right.
func (p Process) SetWall(offset time.Duration) { setWall(p.p, int64(offset)) }

// Owner returns the owner of the calling goroutine's process, or nil.
//
//go:linkname Owner runtime.simOwner
func Owner() any

// Call is a system call of a process.
type Call struct {
	Trap uintptr
	// Args may be stale where they are addresses: use Pointer.
	Args [6]uintptr
	_    [2]uintptr
}

// SetHandler passes all system calls of processes to f, except those that never block.
//
//go:linkname SetHandler syscall.simSetHandler
func SetHandler(f func(Call) (uintptr, syscall.Errno))

// Pointer returns an argument that is an address. It may point to the stack, so it must not be stored.
func (c *Call) Pointer(i int) unsafe.Pointer { return pointer(c, i) }

// Execute passes the call to the kernel.
func (c *Call) Execute() (uintptr, syscall.Errno) { return execute(c) }

//go:linkname newProcess runtime.simNewProcess
func newProcess(owner any) unsafe.Pointer

//go:linkname enter runtime.simEnter
func enter(p unsafe.Pointer) unsafe.Pointer

//go:linkname freeze runtime.simFreeze
func freeze(p unsafe.Pointer, frozen bool)

//go:linkname setWall runtime.simSetWall
func setWall(p unsafe.Pointer, offset int64)

//go:linkname pointer syscall.simPointer
//go:noescape
func pointer(c *Call, i int) unsafe.Pointer

//go:linkname execute syscall.simExecute
//go:noescape
func execute(c *Call) (uintptr, syscall.Errno)
