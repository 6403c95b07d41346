package shim

import (
	"bytes"
	"encoding/binary"
	"runtime"
	"slices"
	"unsafe"

	"golang.org/x/sys/unix"
)

// 32-bit x86 programs built with glibc or Go create sockets through socketcall(2). Its arguments
// are in memory, so a seccomp filter cannot see the address family, and the default filter refuses
// it. In a container with such programs the call goes to the shim instead (seccomp_unotify(2)),
// which checks its own copy of the arguments and creates the socket: see socketbroker_linux.go.

// RetSocketcall is the default filter's action for socket creation through socketcall(2), and for
// nothing else.
const RetSocketcall = unix.SECCOMP_RET_ERRNO | uint32(unix.EAFNOSUPPORT)

// DeniedFamilies returns the address families that the default seccomp profile refuses.
func DeniedFamilies() []uint32 { return []uint32{unix.AF_VSOCK, unix.AF_ALG} }

// brokerFilter sends socketcall(SYS_SOCKET) to its listener. It also refuses further listeners, as
// the kernel does while this one is open: after the shim's death they could let the call through.
func brokerFilter() []unix.SockFilter {
	const (
		load, equal, anyBit, ret             = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, unix.BPF_JMP | unix.BPF_JEQ, unix.BPF_JMP | unix.BPF_JSET, unix.BPF_RET
		number, arch, arg0, arg1             = 0, 4, 16, 24 // offsets in struct seccomp_data
		socketcall386, seccomp386, sysSocket = 102, 354, 1
	)
	return []unix.SockFilter{
		0:  {Code: load, K: arch},
		1:  {Code: equal, K: unix.AUDIT_ARCH_I386, Jt: 2}, // to 4
		2:  {Code: load, K: number},
		3:  {Code: equal, K: unix.SYS_SECCOMP, Jt: 6, Jf: 9}, // to 10, else 13
		4:  {Code: load, K: number},
		5:  {Code: equal, K: seccomp386, Jt: 4},    // to 10
		6:  {Code: equal, K: socketcall386, Jf: 6}, // else 13
		7:  {Code: load, K: arg0},
		8:  {Code: equal, K: sysSocket, Jf: 4}, // else 13
		9:  {Code: ret, K: unix.SECCOMP_RET_USER_NOTIF},
		10: {Code: load, K: arg1},
		11: {Code: anyBit, K: unix.SECCOMP_FILTER_FLAG_NEW_LISTENER, Jf: 1}, // else 13
		12: {Code: ret, K: unix.SECCOMP_RET_ERRNO | uint32(unix.EBUSY)},
		13: {Code: ret, K: unix.SECCOMP_RET_ALLOW},
	}
}

// uses32Bit reports whether the program is a 32-bit one, or the image has a 32-bit loader. Other
// containers keep the use of seccomp listeners for themselves. An image gains nothing by lying.
func (g *program) uses32Bit(files containerFiles) bool {
	const magic = "\x7fELF\x01"
	own := g.path
	if own[0] != '/' {
		own = g.spec.Cwd + "/" + own
	}
	return slices.ContainsFunc([]string{own, "/bin/sh", "/lib/ld-linux.so.2", "/lib/ld-musl-i386.so.1"}, func(path string) bool {
		head, err := files.read(path, int64(len(magic)))
		return err == nil && string(head) == magic
	})
}

// DefaultAppArmor names the AppArmor profile for RuntimeDefault, which allows all sockets.
const DefaultAppArmor = "shepherd-default"

// mayUseBroker is false for other AppArmor profiles: the shim is not bound by their network rules.
func (p *Process) mayUseBroker() bool {
	return len(p.Seccomp) > 0 && (p.AppArmor == "" || p.AppArmor == DefaultAppArmor)
}

// brokerSockets attaches brokerFilter to this thread, from which the program inherits it, and sends
// its listener to the shim. Only then does it lift the refusal in the program's own filter.
func (g *program) brokerSockets(conn line, files containerFiles) error {
	if runtime.GOARCH != "amd64" || !g.spec.mayUseBroker() || !g.uses32Bit(files) {
		return nil
	}
	filter := brokerFilter()
	listener, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, unix.SECCOMP_FILTER_FLAG_NEW_LISTENER,
		uintptr(unsafe.Pointer(&unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]})))
	if errno == unix.EBUSY {
		return nil // the host is itself a container with a listener: the refusal stays
	}
	if errno != 0 {
		return errno
	}
	defer unix.Close(int(listener))
	if err := conn.sendFD(typeListener, int(listener)); err != nil {
		return err
	}
	spec := *g.spec // later commands in the container start from the original
	spec.Seccomp = bytes.Clone(spec.Seccomp)
	for instruction := range slices.Chunk(spec.Seccomp, unix.SizeofSockFilter) {
		if binary.NativeEndian.Uint16(instruction) == unix.BPF_RET && binary.NativeEndian.Uint32(instruction[4:]) == RetSocketcall {
			binary.NativeEndian.PutUint32(instruction[4:], unix.SECCOMP_RET_ALLOW)
		}
	}
	g.spec = &spec
	return nil
}
