package deploy

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
)

// processAnnotation names the process that holds the Lease, so that a command that is repeated on the
// same computer after a kill need not wait for the Lease to expire.
const processAnnotation = "shepherd.io/process"

// processPrefix names where this process's ID is valid. It is "" except on Linux.
func processPrefix() string {
	boot, errBoot := os.ReadFile("/proc/sys/kernel/random/boot_id")
	namespace, errNamespace := os.Readlink("/proc/self/ns/pid")
	if errBoot != nil || errNamespace != nil {
		return ""
	}
	return fmt.Sprintf("%s/%s/", strings.TrimSpace(string(boot)), namespace)
}

func ownProcess() string { return processPrefix() + strconv.Itoa(os.Getpid()) }

// hasEnded is true only if the process was of this computer, and provably does not exist.
func hasEnded(process string) bool {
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
