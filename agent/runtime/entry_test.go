package runtime

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// TestNothingOfTheMachineAtExecve looks at each process of a container in the
// moment when it calls execve: the kernel then follows paths of the image.
func TestNothingOfTheMachineAtExecve(t *testing.T) {
	testenv.Long(t)
	for _, name := range []string{"own PID namespace", "shared PID namespace", "own PID namespace, users", "shared PID namespace, users"} {
		shared, users := strings.HasPrefix(name, "shared"), strings.HasSuffix(name, "users")
		t.Run(name, func(t *testing.T) {
			r := newRuntime(t, func(c *PodConfig) { c.SharePIDNamespace, c.UserNamespace = shared, users })
			seen := traceProcess(t, r.Pods(testContext(t))[0].PID)
			start(t, r, guest("a", "sleep"))
			if code, err := r.Exec(testContext(t), "uid-1", "a", ExecConfig{Args: []string{"/guest", "exit", "3"}}); code != 3 || err != nil {
				t.Fatal(code, err)
			}
			if err := r.RemovePod(testContext(t), "uid-1", 0); err != nil {
				t.Fatal(err)
			}
			n := 0
			for e := range seen {
				if e.Path != "/guest" { // the shim's own stages are still outside
					continue
				}
				n++
				const want = "0=/dev/null 1=pipe 2=pipe 3=pipe"
				if files := strings.Join(e.Files, " "); files != want || e.Threads != 1 || !e.Inside {
					t.Errorf("descriptors %s, %d threads, root of the container: %v", files, e.Threads, e.Inside)
				}
				if !restricted(e.Status) {
					t.Errorf("%+v", e.Status)
				}
				// Whoever may trace it there could make it do anything from the first moment on.
				if alone := n == 1 && !shared; !alone && (!restricted(e.Initial.Status) || strings.Join(e.Initial.Files, " ") != want) {
					t.Errorf("at its first system call: %+v", e.Initial)
				}
			}
			if n != 2 {
				t.Errorf("saw %d processes, want 2", n)
			}
		})
	}
}

func restricted(status map[string]string) bool {
	return status["CapPrm"] == "00000000a80425fb" && status["CapBnd"] == status["CapPrm"] &&
		status["NoNewPrivs"] == "1" && status["Seccomp"] == "2"
}

// execution is what the tracer tells.
type execution struct {
	Path    string
	Files   []string
	Threads int
	Inside  bool
	Status  map[string]string
	Initial *execution // as it was at its first system call
}

// traceProcess follows a shim and all that it starts, until none is left.
func traceProcess(t *testing.T, pid int) <-chan execution {
	t.Helper()
	cmd := exec.Command(built.tracer, strconv.Itoa(pid))
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewScanner(out)
	if !lines.Scan() || lines.Text() != "ready" {
		t.Fatal("the tracer does not trace: ", lines.Text())
	}
	seen := make(chan execution, 100)
	go func() {
		defer close(seen)
		for lines.Scan() {
			var e execution
			if err := json.Unmarshal(lines.Bytes(), &e); err != nil {
				t.Error(err)
			}
			seen <- e
		}
		if err := errors.Join(lines.Err(), cmd.Wait()); err != nil {
			t.Error("tracer: ", err)
		}
	}()
	return seen
}

// TestImageReachesNoProgramOfTheMachine has images name their program, or its
// interpreter, by a way through the process that is about to execute it.
func TestImageReachesNoProgramOfTheMachine(t *testing.T) {
	testenv.Long(t)
	r := newRuntime(t)
	machine := t.TempDir()
	program, err := os.ReadFile(filepath.Join(built.layer, "guest"))
	if err != nil {
		t.Fatal(err)
	}
	trap := filepath.Join(machine, "trap")
	if err := os.WriteFile(trap, program, 0o755); err != nil {
		t.Fatal(err)
	}
	up := strings.Repeat("../", 12)
	ways := []string{"/proc/self/cwd/" + up + trap, "/proc/self/root/" + trap, "/proc/1/root/" + trap}
	for fd := range 24 {
		ways = append(ways, fmt.Sprintf("/proc/self/fd/%d/%s%s", fd, up, trap))
	}
	layer := t.TempDir()
	for i, way := range ways {
		if err := os.WriteFile(filepath.Join(layer, fmt.Sprint("script", i)), []byte("#!"+way+" echo\n"), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	running := guest("running", "sleep")
	running.RootLayers = []string{layer, built.layer}
	start(t, r, running)
	for i, way := range ways {
		for _, args := range [][]string{{way, "echo", "out"}, {fmt.Sprint("/script", i)}} {
			c := running
			c.Name, c.Args = "a", args
			if err := r.StartContainer(testContext(t), "uid-1", c); !isPathRefusal(err) {
				t.Fatalf("a container with the program %s: %v", way, err)
			}
			if _, err := r.Exec(testContext(t), "uid-1", "running", ExecConfig{Args: args, Stdout: io.Discard}); !isPathRefusal(err) {
				t.Fatalf("an exec of %s: %v", way, err)
			}
		}
	}
}

// TestShimOutlivesItsGuests has a container get at the program that everything on
// the machine starts with: the first process of a shared PID namespace runs it.
func TestShimOutlivesItsGuests(t *testing.T) {
	r := newRuntime(t, func(c *PodConfig) { c.SharePIDNamespace = true })
	c := guest("a", "spoil", "/proc/1/exe")
	c.CapAdd = []string{"SYS_PTRACE"}
	if got := output(t, r, c); got != "chmod: read-only file system\nchown: read-only file system\n" {
		t.Error(got)
	}
	start(t, r, guest("b", "exit", "0"))
}

// isPathRefusal reports whether a process failed to start because its program's path did not resolve.
func isPathRefusal(err error) bool {
	return errors.Is(err, syscall.ENOENT) || errors.Is(err, syscall.ENOTDIR) || errors.Is(err, syscall.EACCES)
}
