package runtime

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/runtime/shim"
)

// wantAllThreadsIn checks that each thread of a process is in a cgroup with that name, in all hierarchies that limit it.
func wantAllThreadsIn(t *testing.T, pid int, name string) {
	t.Helper()
	threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/cgroup", pid))
	if err != nil || len(threads) == 0 {
		t.Fatalf("process %d has no threads: %v", pid, err)
	}
	checked := 0
	for _, thread := range threads {
		id, err := strconv.Atoi(filepath.Base(filepath.Dir(thread)))
		if err != nil {
			t.Fatal(err)
		}
		text, err := os.ReadFile(thread)
		if err != nil || !alive(id) { // with cgroup v1, the kernel shows the cgroup / for a thread that is exiting
			continue
		}
		checked++
		lines := strings.Fields(string(text))
		for _, line := range lines {
			controllers := "," + strings.Split(line, ":")[1] + ","
			limits := len(lines) == 1 || strings.Contains(controllers, ",cpu,") || controllers == ",memory," || controllers == ",pids,"
			if limits && filepath.Base(line) != name {
				t.Errorf("%s has %s, want the cgroup %s", thread, line, name)
			}
		}
	}
	if checked == 0 {
		t.Errorf("all threads of process %d have ended", pid)
	}
}

func TestAllThreadsAreInTheirCgroups(t *testing.T) {
	r := newRuntime(t)
	start(t, r, guest("a", "polite"))
	pod := r.Pods(testContext(t))[0]
	wantAllThreadsIn(t, pod.PID, shimGroup)
	wantAllThreadsIn(t, pod.Containers[0].PID, groupName("a", 0))
}

// The setting --shim may name the shim of a release that does not join its cgroup by itself.
func TestOlderShimIsMovedIntoItsCgroup(t *testing.T) {
	c := testConfig(t)
	_, c.ShimPath = buildEarlier(t, "d52e2aa6")
	r := openRuntime(t, c)
	createPod(t, r)
	wantAllThreadsIn(t, r.Pods(testContext(t))[0].PID, shimGroup)
}

// A shim that is not yet in its cgroup survives the cleanup after its agent's crash or timeout.
func TestAbandonedShimCreatesNothing(t *testing.T) {
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	ours, theirs := os.NewFile(uintptr(fds[0]), "shim"), os.NewFile(uintptr(fds[1]), "agent")
	defer theirs.Close()
	spec := shim.PodSpec{UID: "uid-1", Dir: t.TempDir()}
	if err := shim.WriteJSON(ours, shim.TypeCreate, 1, spec); err != nil {
		t.Fatal(err)
	}
	if err := ours.Close(); err != nil {
		t.Fatal(err)
	}
	late := exec.CommandContext(testContext(t), built.shim)
	late.ExtraFiles = []*os.File{theirs}
	if out, err := late.CombinedOutput(); err == nil || !strings.Contains(string(out), "the agent no longer waits") {
		t.Errorf("the shim has ended with %v: %s", err, out)
	}
	if files, err := os.ReadDir(spec.Dir); err != nil || len(files) > 0 {
		t.Errorf("the pod's directory has %v, error %v", files, err)
	}
}
