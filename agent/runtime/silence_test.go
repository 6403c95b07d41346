package runtime

import (
	"errors"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// adoptSilent restarts the runtime while the shim of a running container is stopped.
func adoptSilent(t *testing.T) (r *Runtime, shimPID int) {
	c := testConfig(t)
	r = openRuntime(t, c)
	createPod(t, r)
	start(t, r, guest("a", "sleep"))
	awaitLine(t, r, "a", "ready")
	shimPID = r.Pods(t.Context())[0].PID
	if err := errors.Join(r.Close(), unix.Kill(shimPID, unix.SIGSTOP), unix.Waitid(unix.P_PID, shimPID, nil, unix.WSTOPPED, nil)); err != nil {
		t.Fatal(err)
	}
	c.StartTimeout = 200 * time.Millisecond
	r = openRuntime(t, c)
	if after, _ := find(r, "uid-1", "a"); after.State != Running || processes(t, r, "a") != 1 {
		t.Fatalf("container = %+v, want it running", after)
	}
	return r, shimPID
}

func TestSilentShimIsNotDead(t *testing.T) {
	r, shimPID := adoptSilent(t)
	if err := errors.Join(unix.Kill(shimPID, unix.SIGCONT), r.StopContainer(testContext(t), "uid-1", "a", time.Minute)); err != nil {
		t.Fatal(err)
	}
	if c, _ := find(r, "uid-1", "a"); c.State != Exited || c.ExitCode == 137 {
		t.Errorf("container = %+v, want it ended by its stop signal", c)
	}
}

func TestSilentShimCanBeRemoved(t *testing.T) {
	r, _ := adoptSilent(t)
	group := r.pods["uid-1"].group()
	if err := r.RemovePod(testContext(t), "uid-1", 0); err != nil || group.Exists() {
		t.Errorf("RemovePod = %v, and the cgroup exists: %t", err, group.Exists())
	}
}
