// Command tracer follows a process and all that descend from it, and prints what
// each has at the moment when it calls execve, a line of JSON each.
package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Exec is what a process has when it calls execve.
type Exec struct {
	Path    string
	Files   []string // descriptor=what
	Threads int
	Inside  bool // its root is the container's
	Status  map[string]string
	Initial *Exec // as it was at its first system call
}

var initial = map[int]*Exec{} // by process ID

const options = unix.PTRACE_O_TRACESYSGOOD | unix.PTRACE_O_TRACECLONE | unix.PTRACE_O_TRACEFORK | unix.PTRACE_O_TRACEVFORK

func main() {
	runtime.LockOSThread() // the tracer is a thread
	if err := trace(os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func ptrace(request int, pid int, addr, data uintptr) error {
	if _, _, e := syscall.RawSyscall6(syscall.SYS_PTRACE, uintptr(request), uintptr(pid), addr, data, 0, 0); e != 0 {
		return fmt.Errorf("ptrace %#x of %d: %w", request, pid, e)
	}
	return nil
}

func trace(pid string) error {
	threads, err := filepath.Glob("/proc/" + pid + "/task/*")
	if err != nil {
		return err
	}
	for _, t := range threads {
		id, err := strconv.Atoi(filepath.Base(t))
		if err != nil {
			return err
		}
		if err := ptrace(unix.PTRACE_SEIZE, id, 0, options); err != nil {
			return err
		}
		if err := ptrace(unix.PTRACE_INTERRUPT, id, 0, 0); err != nil {
			return err
		}
	}
	fmt.Println("ready")
	for {
		var ws unix.WaitStatus
		id, err := unix.Wait4(-1, &ws, unix.WALL, nil)
		if err == unix.EINTR {
			continue
		}
		if err == unix.ECHILD {
			return nil
		}
		if err != nil {
			return err
		}
		if !ws.Stopped() {
			continue
		}
		signal := uintptr(ws.StopSignal())
		switch {
		case signal == uintptr(unix.SIGTRAP)|0x80:
			inspect(id)
			signal = 0
		case ws>>16 != 0: // an event, or a stop of a new process
			signal = 0
		}
		// ESRCH: it was killed meanwhile.
		_ = ptrace(unix.PTRACE_SYSCALL, id, 0, signal)
	}
}

// syscallInfo is the kernel's struct ptrace_syscall_info for an entry.
type syscallInfo struct {
	op     uint8
	_      [3]uint8
	_      uint32
	_, _   uint64
	number uint64
	args   [6]uint64
}

func inspect(id int) {
	var i syscallInfo
	if ptrace(unix.PTRACE_GET_SYSCALL_INFO, id, unsafe.Sizeof(i), uintptr(unsafe.Pointer(&i))) != nil ||
		i.op != unix.PTRACE_SYSCALL_INFO_ENTRY {
		return
	}
	dir := "/proc/" + strconv.Itoa(id)
	if initial[id] == nil {
		initial[id] = &Exec{Status: readStatus(dir), Files: readFiles(dir)}
	}
	if i.number != syscall.SYS_EXECVE {
		return
	}
	e := Exec{Status: readStatus(dir), Files: readFiles(dir), Initial: initial[id]}
	if mem, err := os.Open(dir + "/mem"); err == nil {
		b := make([]byte, 256)
		n, _ := mem.ReadAt(b, int64(i.args[0]))
		e.Path, _, _ = strings.Cut(string(b[:n]), "\x00")
		mem.Close()
	}
	tasks, _ := filepath.Glob(dir + "/task/*")
	e.Threads = len(tasks)
	_, err := os.Stat(dir + "/root/guest")
	e.Inside = err == nil
	b, err := json.Marshal(e)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return
	}
	fmt.Println(string(b))
}

func readFiles(dir string) (out []string) {
	files, _ := filepath.Glob(dir + "/fd/*")
	for _, f := range files {
		to, _ := os.Readlink(f)
		kind, _, _ := strings.Cut(to, ":")
		out = append(out, filepath.Base(f)+"="+kind)
	}
	slices.Sort(out)
	return out
}

func readStatus(dir string) map[string]string {
	b, _ := os.ReadFile(dir + "/status")
	out := map[string]string{}
	for line := range strings.Lines(string(b)) {
		k, v, _ := strings.Cut(strings.TrimSpace(line), ":\t")
		out[k] = v
	}
	return out
}
