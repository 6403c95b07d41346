// Package startheap delays a program's first garbage collection, unless GOGC is set. The Kubernetes
// packages allocate so much while they initialize that collecting takes a third of a short command's CPU time.
//
// Import it for its side effect. Go initializes it before those packages, because its path sorts before
// theirs and it imports only the standard library.
package startheap

import (
	"os"
	"runtime"
	"runtime/debug"
)

// percent scales the runtime's smallest heap goal of 4 MiB to 40 MiB.
const percent = 1000

func init() {
	if os.Getenv("GOGC") != "" {
		return
	}
	// The first collection frees this object, and so restores the default.
	runtime.AddCleanup(new(*int), func(usual int) { debug.SetGCPercent(usual) }, debug.SetGCPercent(percent))
}
