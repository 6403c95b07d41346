package shim

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"unsafe"

	"golang.org/x/sys/unix"
)

// newScript begins the script of the process, and does what needs the host's /proc.
func (p *Process) newScript() (*script, error) {
	s, err := newScript()
	if err != nil {
		return nil, err
	}
	if p.FirstID != 0 {
		if s.userNS, err = openUserNS(); err != nil {
			return nil, step("open user namespace", err)
		}
	}
	if p.AppArmor != "" {
		err = step("set AppArmor profile", appArmorOnExec(p.AppArmor))
	}
	return s, err
}

// appArmorOnExec makes this thread's descendants take a profile at their execve.
func appArmorOnExec(profile string) error {
	fd, err := unix.Open("/proc/thread-self/attr/apparmor/exec", unix.O_WRONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("%q: AppArmor is not enabled on this node: %w", profile, err)
	}
	defer unix.Close(fd)
	if _, err := line(fd).Write([]byte("exec " + profile)); err != nil {
		return fmt.Errorf("%q: check that it is loaded on this node: %w", profile, err)
	}
	return nil
}

// setupCalls are those that a script makes between a seccomp filter and execve.
var setupCalls = []int{
	unix.SYS_PRCTL, unix.SYS_SETGROUPS, unix.SYS_SETRESGID, unix.SYS_SETRESUID, unix.SYS_CAPSET, unix.SYS_CLOSE_RANGE, unix.SYS_SETSID,
	unix.SYS_IOCTL, unix.SYS_UMASK, unix.SYS_RT_SIGACTION, unix.SYS_RT_SIGPROCMASK, unix.SYS_WRITE, unix.SYS_EXIT_GROUP,
	unix.SYS_WAIT4, unix.SYS_RT_SIGPENDING, // of a reaper
}

// seccomp adds the call that attaches the program's filter.
//
// A Localhost profile lists what its program needs, and knows nothing of setupCalls and the clone of
// a relay or a reaper. They pass if their unused sixth argument is a random cookie, which execve wipes
// with the script. Only a neighbour with the host's CAP_SYS_PTRACE can read it before that, or in a reaper.
func (g *program) seccomp(s *script) {
	p := g.spec.Profile
	if p == nil {
		s.filter(g.spec.Seccomp, 0)
		return
	}
	const (
		load, equal              = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, unix.BPF_JMP | unix.BPF_JEQ
		number, arch, arg0, arg5 = 0, 4, 16, 56 // offsets in struct seccomp_data
	)
	native := uint32(unix.AUDIT_ARCH_X86_64)
	if runtime.GOARCH == "arm64" {
		native = unix.AUDIT_ARCH_AARCH64
	}
	cookie, n := rand.Uint64(), uint8(len(setupCalls)) // ChaCha8, seeded by the kernel
	// Every mismatch jumps behind this code, to the profile.
	code := []unix.SockFilter{{Code: load, K: arch}, {Code: equal, K: native, Jf: n + 9}, {Code: load, K: number}}
	for i, nr := range setupCalls {
		code = append(code, unix.SockFilter{Code: equal, K: uint32(nr), Jt: n - uint8(i) + 2}) // to the cookie
	}
	code = append(code, []unix.SockFilter{
		{Code: equal, K: unix.SYS_CLONE, Jf: 7},
		{Code: load, K: arg0}, {Code: unix.BPF_JMP | unix.BPF_JSET, K: ^uint32(relayFlags), Jt: 5},
		{Code: load, K: arg5}, {Code: equal, K: uint32(cookie), Jf: 3},
		{Code: load, K: arg5 + 4}, {Code: equal, K: uint32(cookie >> 32), Jf: 1},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW},
	}...)
	s.filter(slices.Concat(unsafe.Slice((*byte)(unsafe.Pointer(&code[0])), len(code)*unix.SizeofSockFilter), p.Program), p.Flags)
	s.cookie = uintptr(cookie)
}
