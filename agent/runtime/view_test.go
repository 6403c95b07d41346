package runtime

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// timeoutWriter ends a context as its deadline would, when a command prints its first output.
type timeoutWriter context.CancelCauseFunc

func (w timeoutWriter) Write(p []byte) (int, error) { w(context.DeadlineExceeded); return len(p), nil }

// timeOutProbe kills a probe that has started a tree of processes in container "a".
func timeOutProbe(t *testing.T, r *Runtime) {
	t.Helper()
	ctx, cancel := context.WithCancelCause(testContext(t))
	defer cancel(nil)
	if _, err := r.Exec(ctx, "uid-1", "a", ExecConfig{Args: []string{"/guest", "nest", "3"}, Stdout: timeoutWriter(cancel), Reap: true}); !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
}

// visible counts the processes in the PID namespace of container "a", zombies included.
func visible(t *testing.T, r *Runtime) int {
	t.Helper()
	s, _ := find(r, "uid-1", "a")
	all, err := filepath.Glob(fmt.Sprintf("/proc/%d/root/proc/[0-9]*", s.PID))
	if err != nil {
		t.Fatal(err)
	}
	return len(all)
}

func TestProbesLeaveNoZombies(t *testing.T) {
	// It refuses what only a reaper needs.
	const profile = `{"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [{"action": "SCMP_ACT_ERRNO", "names": ["rt_sigpending", "prctl", "close_range", "wait4"]},
		{"action": "SCMP_ACT_ERRNO", "names": ["clone"], "args": [{"index": 0, "value": 17, "op": "SCMP_CMP_EQ"}]}]}`
	for name, edit := range map[string]func(*ContainerConfig){
		"default":   func(*ContainerConfig) {},
		"user":      func(c *ContainerConfig) { c.User, c.CapDrop = "web", []string{"ALL"} },
		"Localhost": func(c *ContainerConfig) { *c = withProfile(t, *c, profile) },
	} {
		t.Run(name, func(t *testing.T) {
			r, c := newRuntime(t), guest("a", "sleep") // it reaps nothing
			edit(&c)
			start(t, r, c)
			for range 2 {
				timeOutProbe(t, r)
			}
			if n := visible(t, r); n != 1 {
				t.Errorf("%d processes are left, want only the first", n)
			}
			for _, want := range []int{0, 7} {
				if code, err := r.Exec(testContext(t), "uid-1", "a", ExecConfig{Args: []string{"/guest", "exit", fmt.Sprint(want)}, Reap: true}); code != want || err != nil {
					t.Errorf("exit code %d, want %d: %v", code, want, err)
				}
			}
			_, err := r.Exec(testContext(t), "uid-1", "a", ExecConfig{Args: []string{"/missing"}, Reap: true})
			wantError(t, err, "no such file")
			if code, err := r.Exec(testContext(t), "uid-1", "a", ExecConfig{Args: []string{"/guest", "daemon"}, Reap: true}); code != 0 || err != nil || visible(t, r) != 2 {
				t.Errorf("a probe that starts a daemon: exit code %d, %d processes, %v", code, visible(t, r), err)
			}
		})
	}
}

// upgradeShimsWithoutReaper: the first timeout of a probe moves the later ones to a current shim.
func upgradeShimsWithoutReaper(t *testing.T) {
	r := openRuntime(t, runEarlier(t, "0960cd4", PodConfig{UID: "uid-1", Namespace: "default", Name: "web"}))
	timeOutProbe(t, r)
	before := visible(t, r)
	timeOutProbe(t, r)
	if visible(t, r) != before {
		t.Errorf("%d processes, and %d before the second timeout", visible(t, r), before)
	}
	if err := r.StopContainer(testContext(t), "uid-1", "a", 0); err != nil {
		t.Fatal(err)
	}
	next := guest("a", "try")
	next.Attempt = 1
	if got := output(t, r, next); !strings.Contains(got, "chmod-null: <nil>") || !strings.Contains(got, "open /disk: operation not permitted") {
		t.Errorf("the next attempt has no devices of its own:\n%s", got)
	}
}

func TestExecAfterTheNullDeviceWasReplaced(t *testing.T) {
	r := newRuntime(t)
	start(t, r, guest("a", "sleep"))
	guestSays(t, r, "a", succeeds+"\n"+succeeds, "ask", "write /dev/file text", "rename /dev/file /dev/null")
	guestSays(t, r, "a", "still runs", "echo", "still runs")
}

// A container may manage the cgroups below its own, as systemd and container engines do.
func TestContainerWithNestedCgroups(t *testing.T) {
	r := newRuntime(t)
	start(t, r, guest("a", "sleep"))
	s, _ := find(r, "uid-1", "a")
	group := r.pods["uid-1"].attemptGroup("a", 0)
	nested := group.Child("init.scope")
	if err := os.Mkdir(nested.Unified+nested.Others["freezer"], 0o755); err != nil {
		t.Fatal(err)
	}
	write := func(path, value string) {
		if err := os.WriteFile(path, []byte(value), 0); err != nil {
			t.Fatal(err)
		}
	}
	if group.Unified != "" {
		write(nested.Unified+"/cgroup.procs", fmt.Sprint(s.PID))
		write(group.Unified+"/cgroup.subtree_control", "+memory")
		guestSays(t, r, "a", "0::/init.scope", "cat", "/proc/self/cgroup")
	} else {
		write(nested.Others["freezer"]+"/cgroup.procs", fmt.Sprint(s.PID))
		write(nested.Others["freezer"]+"/freezer.state", "FROZEN")
	}
	if err := r.StopContainer(testContext(t), "uid-1", "a", 0); err != nil {
		t.Error(err)
	}
}

// The shim prepares a container from outside of its device cgroup.
func TestShimOpensNoDeviceOfAVolume(t *testing.T) {
	r, volume := newRuntime(t), t.TempDir()
	for _, name := range []string{"passwd", "ptmx"} { // this number has no driver: opening it fails in another way
		if err := unix.Mknod(filepath.Join(volume, name), unix.S_IFCHR|0o666, int(unix.Mkdev(60, 0))); err != nil {
			t.Fatal(err)
		}
	}
	for target, want := range map[string]string{"/etc": "not a regular file", "/dev/pts": "not the expected device"} {
		c := guest("a", "exit", "0")
		c.TTY, c.User, c.Mounts = true, "web", []Mount{{Type: "bind", Source: volume, Target: target}}
		wantError(t, r.StartContainer(testContext(t), "uid-1", c), want)
	}
}

func TestConsoleIsTheTerminal(t *testing.T) {
	c := guest("a", "write", "/dev/console", "hello\n")
	c.TTY = true
	if got := output(t, newRuntime(t), c); !strings.HasPrefix(got, "hello") {
		t.Errorf("%q", got)
	}
}

type linkerFunc func(path string)

func (f linkerFunc) Link(path string) { f(path) }

func TestLogIsLinkedBeforeTheStart(t *testing.T) {
	c, linked := testConfig(t), ""
	c.LogLinker = linkerFunc(func(path string) {
		if data, err := os.ReadFile(path); err != nil || len(data) > 0 {
			t.Errorf("the log at its linking: %q, %v", data, err)
		}
		linked = path
	})
	r := openRuntime(t, c)
	createPod(t, r)
	output(t, r, guest("a", "echo", "short life"))
	if data, err := os.ReadFile(linked); !strings.Contains(string(data), "short life") {
		t.Errorf("the linked log has %q, %v", data, err)
	}
}
