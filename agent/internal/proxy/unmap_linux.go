package proxy

import (
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// unmapStartupPages takes the program's read-only pages out of the resident set. Most were touched
// only by the initialization of the agent's packages; those that the proxy uses come back from the
// page cache. It is an optimization, so errors are ignored.
func unmapStartupPages() {
	mappings, _ := os.ReadFile("/proc/self/smaps")
	var start, end uintptr
	readOnlyFile := false
	for line := range strings.Lines(string(mappings)) {
		switch f := strings.Fields(line); {
		case len(f) >= 5 && !strings.HasSuffix(f[0], ":"): // range, permissions, offset, device, inode
			_, err := fmt.Sscanf(f[0], "%x-%x", &start, &end)
			readOnlyFile = err == nil && (f[1] == "r-xp" || f[1] == "r--p") && f[4] != "0"
		case len(f) == 3 && (f[0] == "Anonymous:" || f[0] == "Swap:"):
			// Pages that the dynamic loader has relocated would be lost. Swap comes last.
			if readOnlyFile = readOnlyFile && f[1] == "0"; readOnlyFile && f[0] == "Swap:" {
				_, _, _ = unix.Syscall(unix.SYS_MADVISE, start, end-start, unix.MADV_DONTNEED)
			}
		}
	}
}
