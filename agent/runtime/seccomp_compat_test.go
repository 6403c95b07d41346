package runtime

import (
	"os/exec"
	"path/filepath"
	goruntime "runtime"
	"strings"
	"testing"

	"github.com/elastic/go-seccomp-bpf/arch"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/runtime/shim"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

func TestSeccompIsTheSameOnAllArchitectures(t *testing.T) {
	native := searchTree(spans(decisions(arch.X86_64, 0)))
	for a, needed := range map[*arch.Info]string{
		arch.I386:    "_llseek _newselect mmap2 set_thread_area sigaction",
		arch.ARM:     "_llseek _newselect set_tls cacheflush arm_fadvise64_64",
		arch.AARCH64: "fstatat",
	} {
		tree := searchTree(spans(decisions(a, 0)))
		for name, nr := range a.SyscallNames {
			same, shared := arch.X86_64.SyscallNames[name]
			for _, arg := range []uint32{0, unix.AF_ALG, unix.AF_VSOCK, unix.CLONE_NEWUSER} {
				if shared && decide(t, tree, uint32(nr), arg) != decide(t, native, uint32(same), arg) {
					t.Errorf("%s: %s(%#x) differs from x86-64", a.Name, name, arg)
				}
			}
		}
		for name := range strings.FieldsSeq(needed) {
			if nr, ok := a.SyscallNames[name]; !ok || decide(t, tree, uint32(nr), 0) != retAllow.Val {
				t.Errorf("%s: %s is refused", a.Name, name)
			}
		}
		if nr, ok := a.SyscallNames["socketcall"]; ok && decide(t, tree, uint32(nr), socketcallSocket) != shim.RetSocketcall {
			t.Errorf("%s: socketcall creates sockets of any family", a.Name)
		}
	}
}

func Test32BitProgram(t *testing.T) {
	testenv.Program(t, "gcc")
	if goruntime.GOARCH != "amd64" {
		t.Skip("needs gcc for x86")
	}
	layer := t.TempDir()
	build := exec.Command("gcc", "-m32", "-static", "-nostdlib", "-fno-pic", "-fno-stack-protector", "-o", filepath.Join(layer, "guest32"), "testdata/guest32.c")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	const always = "tcp=00 listen=00 cloexec=01 plain=00 alg=01 direct-alg=01 direct-tcp=00 null=14 unshare=01 listener=16 llseek=09 "
	for _, edit := range []func(*PodConfig){func(*PodConfig) {}, func(c *PodConfig) { c.SharePIDNamespace = true }, withUsers} {
		r := newRuntime(t, edit)
		for user, want := range map[string]string{"root": always + "raw=00", "web": always + "raw=01"} {
			c := ContainerConfig{Name: user, User: user, RootLayers: []string{layer, built.layer}, Args: []string{"/guest32"}}
			if got := strings.TrimSpace(output(t, r, c)); got != want {
				t.Errorf("container of %s:\n got %s\nwant %s", user, got, want)
			}
			c.Name, c.Args = user+"-idle", []string{"/guest", "sleep"}
			start(t, r, c)
			var out strings.Builder
			code, err := r.Exec(testContext(t), "uid-1", c.Name, ExecConfig{Args: []string{"./guest32"}, Stdout: &out})
			if got := strings.TrimSpace(out.String()); code != 0 || err != nil || got != want {
				t.Errorf("exec of %s: %d, %v:\n got %s\nwant %s", user, code, err, got, want)
			}
		}
	}
}
