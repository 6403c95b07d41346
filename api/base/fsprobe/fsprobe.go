// Package fsprobe waits for a FUSE file system in a child process.
//
// Once a FUSE daemon has read a request, no signal ends the call. A process with such a thread cannot exit, and keeps its
// locks and ports, so its successor cannot start. Network file systems of the kernel end their calls for SIGKILL.
package fsprobe

// Call is what the child asks the file system for.
type Call string

// The calls. A daemon may serve the first from memory, and hang in the second.
const (
	Stat   Call = "stat"
	Statfs Call = "statfs"
)
