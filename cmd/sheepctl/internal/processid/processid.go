// Package processid names a process so that another one on the same computer can tell whether it has ended.
// A name has the boot ID and the PID namespace, because a PID means nothing outside them.
package processid

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
)

// processPrefix names where this process's ID is valid. It is "" except on Linux.
func processPrefix() string {
	boot, errBoot := os.ReadFile("/proc/sys/kernel/random/boot_id")
	namespace, errNamespace := os.Readlink("/proc/self/ns/pid")
	if errBoot != nil || errNamespace != nil {
		return ""
	}
	return fmt.Sprintf("%s/%s/", strings.TrimSpace(string(boot)), namespace)
}

// Self returns the name of this process.
func Self() string { return processPrefix() + strconv.Itoa(os.Getpid()) }

// HasEnded is true only if the process that Self has named was of this computer, and provably does not exist.
func HasEnded(process string) bool {
	prefix := processPrefix()
	text, local := strings.CutPrefix(process, prefix)
	pid, err := strconv.Atoi(text)
	if prefix == "" || !local || err != nil || pid <= 0 {
		return false
	}
	p, err := os.FindProcess(pid)
	if err != nil {
		return false
	}
	defer p.Release()
	return errors.Is(p.Signal(syscall.Signal(0)), os.ErrProcessDone)
}
