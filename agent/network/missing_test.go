package network

import (
	"context"
	"errors"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"unsafe"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// unfiltered marks the process whose kernel seems to have no netfilter.
const unfiltered = "SHEPHERD_TEST_UNFILTERED"

// TestKernelWithoutPacketFilter: pods reach each other all the same, and the error says what
// to do.
func TestKernelWithoutPacketFilter(t *testing.T) {
	testenv.Root(t)
	if os.Getenv(unfiltered) == "" { // the whole process loses it, for good
		cmd := exec.Command("/proc/self/exe", "-test.run=^"+t.Name()+"$", "-test.v")
		cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWNET}
		cmd.Env = append(os.Environ(), unfiltered+"=1")
		if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), "--- PASS") {
			t.Errorf("%v\n%s", err, out)
		}
		return
	}
	if err := hideNetfilter(); err != nil {
		t.Fatal(err)
	}
	// The process is the node: a namespace of its own is what the program has, too.
	node, err := New(Config{RunDir: t.TempDir(), NodeName: "a", TunnelKeyFile: filepath.Join(t.TempDir(), "wireguard.key")})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := node.Cleanup(context.Background()); err != nil {
			t.Error(err)
		}
	})
	if err := errors.Join(node.Configure(netip.MustParsePrefix("10.42.1.0/24")), node.SyncRoutes(t.Context(), nil)); err != nil {
		t.Fatal(err)
	}
	node.UseServices(newKnown())
	caller, ip := addPod(t, node, "caller")
	_, other := addPod(t, node, "other")
	at := serve(t, filepath.Join(node.cfg.RunDir, "netns", "other"), other)
	err = node.SyncRules(t.Context())
	if !errors.Is(err, nft.ErrMissing) || !strings.Contains(err.Error(), "load the module nf_tables") {
		t.Errorf("the node says %v", err)
	}
	if got, err := ask(t, caller, at); err != nil || got != ip.String() {
		t.Errorf("a pod is seen as %q: %v", got, err)
	}
}

// hideNetfilter has the kernel refuse sockets of netfilter to this process, as one does that
// was built without.
func hideNetfilter() error {
	const number, firstArgument, thirdArgument = 0, 16, 32 // in struct seccomp_data
	program, err := bpf.Assemble([]bpf.Instruction{
		bpf.LoadAbsolute{Off: number, Size: 4},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: unix.SYS_SOCKET, SkipTrue: 5},
		bpf.LoadAbsolute{Off: firstArgument, Size: 4},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: unix.AF_NETLINK, SkipTrue: 3},
		bpf.LoadAbsolute{Off: thirdArgument, Size: 4},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: unix.NETLINK_NETFILTER, SkipTrue: 1},
		bpf.RetConstant{Val: unix.SECCOMP_RET_ERRNO | uint32(unix.EPROTONOSUPPORT)},
		bpf.RetConstant{Val: unix.SECCOMP_RET_ALLOW},
	})
	if err != nil {
		return err
	}
	filter := make([]unix.SockFilter, len(program))
	for i, in := range program {
		filter[i] = unix.SockFilter{Code: in.Op, Jt: in.Jt, Jf: in.Jf, K: in.K}
	}
	all := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	_, _, failed := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, unix.SECCOMP_FILTER_FLAG_TSYNC, uintptr(unsafe.Pointer(&all)))
	runtime.KeepAlive(filter)
	if failed != 0 {
		return failed
	}
	return nil
}
