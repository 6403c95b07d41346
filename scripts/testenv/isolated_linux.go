package testenv

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"syscall"
)

// isolated is set in the environment of the process that is inside the namespaces.
const isolated = "TESTENV_ISOLATED"

// Isolated moves a package's tests into new namespaces, such as CLONE_NEWNS|CLONE_NEWNET, so that
// even a killed run leaves nothing behind. TestMain calls it first. It starts the test program again,
// and returns only in that process. Without root it does nothing: each test must still call [Root].
func Isolated(cloneFlags uintptr) {
	if os.Geteuid() != 0 || os.Getenv(isolated) != "" {
		return
	}
	runtime.LockOSThread() // the death signal follows the thread
	cmd := exec.Command("/proc/self/exe", os.Args[1:]...)
	cmd.Env = append(os.Environ(), isolated+"=1")
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:   cloneFlags &^ syscall.CLONE_NEWNS,
		Unshareflags: cloneFlags & syscall.CLONE_NEWNS, // Go then makes all mounts private
		Pdeathsig:    syscall.SIGKILL,
	}
	if err := cmd.Run(); err != nil {
		fmt.Fprintln(os.Stderr, "tests in new namespaces:", err)
		os.Exit(1)
	}
	os.Exit(0)
}
