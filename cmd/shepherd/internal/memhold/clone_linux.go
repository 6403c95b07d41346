//go:build amd64 || arm64

package memhold

// clone starts a process in this address space, and returns its PID or a negative errno. The
// process makes the calls in order. If one fails, it exits with the errno as its status.
// It sends no SIGCHLD, so a wait for any child does not see it.
func clone(calls *call) int
