//go:build simulation

package main

import (
	"runtime"
	"syscall"
	_ "unsafe" // for go:linkname
)

//go:linkname startingStackSize runtime.startingStackSize
var startingStackSize uint32

// prepareMemory saves most of the CPU time that a short process spends on page faults and on growing stacks.
func prepareMemory() {
	startingStackSize = 16 << 10
	_ = syscall.Madvise(make([]byte, 1<<30), syscall.MADV_HUGEPAGE) // a kernel without huge pages is only slower
	runtime.GC()                                                    // later allocations reuse these pages
}
