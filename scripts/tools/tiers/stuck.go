package main

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// askTests ends the processes of a session that run tests, and has them say what each of
// their goroutines does. Some tests run in a process of their own below the one that go test
// has started: only that one is asked, for what two say at once cannot be read. It returns
// how many there are.
func askTests(session int) (asked int) {
	running, outer := map[int]bool{}, map[int]bool{}
	stats, _ := filepath.Glob("/proc/[0-9]*/stat") // the pattern is good
	for _, path := range stats {
		stat, err := os.ReadFile(path)
		args, err2 := os.ReadFile(filepath.Join(filepath.Dir(path), "cmdline"))
		if err != nil || err2 != nil {
			continue // gone meanwhile
		}
		var pid, parent, group, of int
		var state string
		rest := stat[bytes.LastIndexByte(stat, ')')+1:]
		if _, err := fmt.Sscan(string(rest), &state, &parent, &group, &of); err != nil || of != session {
			continue
		}
		if _, err := fmt.Sscan(string(stat), &pid); err != nil || !bytes.Contains(args, []byte("\x00-test.")) {
			continue
		}
		running[pid], outer[parent] = true, true
	}
	for pid := range running {
		if !outer[pid] && syscall.Kill(pid, syscall.SIGQUIT) == nil {
			asked++
		}
	}
	return asked
}

// readable leaves out the goroutines of a process that was ended which do nothing of this
// project, and puts those of tests first.
func readable(output string) string {
	const why = "SIGQUIT: quit\n"
	before, dump, asked := strings.Cut(output, why)
	if !asked {
		return output
	}
	var tests, others strings.Builder
	for part := range strings.SplitSeq(dump, "\n\n") {
		switch {
		case !strings.HasPrefix(part, "goroutine ") || !strings.Contains(part, module):
		case strings.Contains(part, "_test.go:"):
			tests.WriteString(part + "\n\n")
		default:
			others.WriteString(part + "\n\n")
		}
	}
	return before + why + "\n" + tests.String() + others.String()
}
