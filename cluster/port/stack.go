package port

// largeFrame is a size, in bytes, for which the runtime gives a new goroutine a stack of 16 KiB.
const largeFrame = 8 << 10

// growStack gives the goroutine of an HTTP/2 request the stack that it will need. Such a goroutine is new, and the runtime
// would double its stack several times, deep in the handler. Each time it must decode and adjust all frames, so one step
// at the start costs much less.
//
//go:noinline
func growStack() {
	var frame [largeFrame]byte
	keep(frame[:])
}

// keep stops the compiler from removing a variable.
//
//go:noinline
func keep([]byte) {}
