package runtime

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// shortLease is one that tests wait out. A pod must be created within it, also on a busy machine.
const shortLease = 12 * time.Second

// leased gives a pod a lease that begins now.
func leased(t *testing.T, lease time.Duration) func(*PodConfig) {
	from := now(t)
	return func(c *PodConfig) { c.Lease, c.LeaseFrom = lease, from }
}

func now(t *testing.T) time.Duration {
	t.Helper()
	d, err := BootTime()
	if err != nil {
		t.Fatal(err)
	}
	return d
}

// renewing renews the leases as an agent does, for as long as a test needs to get ready on a
// busy machine. stop returns when it did so last.
func renewing(t *testing.T, r *Runtime) (stop func() time.Duration) {
	ready, last := make(chan struct{}), make(chan time.Duration, 1)
	go func() {
		tick := time.NewTicker(200 * time.Millisecond)
		defer tick.Stop()
		for {
			from, err := BootTime()
			if err != nil {
				t.Error(err)
			}
			r.Renew(from)
			select {
			case <-tick.C:
			case <-ready:
				last <- from
				return
			case <-t.Context().Done(): // the test has failed
				return
			}
		}
	}()
	return func() time.Duration { close(ready); return <-last }
}

// ending opens a running container's first process, to wait for its end whoever sees it.
func ending(t *testing.T, r *Runtime, name string) (wait func()) {
	t.Helper()
	s, _ := find(r, "uid-1", name)
	fd, err := unix.PidfdOpen(s.PID, 0)
	if err != nil {
		t.Fatalf("container %s, process %d: %v", name, s.PID, err)
	}
	return func() {
		t.Helper()
		defer unix.Close(fd)
		for {
			n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 60_000)
			if err == unix.EINTR {
				continue
			}
			if n != 1 || err != nil {
				t.Errorf("container %s has not ended in a minute: %v", name, err)
			}
			return
		}
	}
}

// TestLeaseIsRenewed: a pod that is renewed outlives its first lease.
func TestLeaseIsRenewed(t *testing.T) {
	t.Parallel()
	const lease = shortLease
	r := openRuntime(t, testConfig(t))
	first := now(t)
	createPod(t, r, leased(t, lease))
	ready := renewing(t, r)
	start(t, r, guest("a", "sleep"))
	before, _ := find(r, "uid-1", "a")
	r.Renew(now(t) + time.Hour)
	last := ready()
	r.Renew(first) // one that comes late shortens nothing
	if got := r.Lease(); got != lease {
		t.Errorf("the shortest lease is %v", got)
	}
	time.Sleep(last + lease + time.Second - now(t))
	if s, _ := find(r, "uid-1", "a"); s.State != Running || s.PID != before.PID || !alive(s.PID) {
		t.Errorf("renewed, and yet %+v", s)
	}
}

// TestLeaseEndsWithoutAnybodysHelp: no program has to run for a pod to end. There is no agent,
// and the shim is stopped, or all of the pod sleeps until its time is over.
//
//gate:slow
func TestLeaseEndsWithoutAnybodysHelp(t *testing.T) {
	const lease = shortLease
	for name, disturb := range map[string]func(t *testing.T, r *Runtime, over time.Duration) (wake func()){
		"no agent": func(*testing.T, *Runtime, time.Duration) func() { return func() {} },
		"stopped shim": func(t *testing.T, r *Runtime, _ time.Duration) func() {
			if err := unix.Kill(r.pods["uid-1"].shims[0].process.pid, unix.SIGSTOP); err != nil {
				t.Fatal(err)
			}
			return func() {}
		},
		"killed shim": func(t *testing.T, r *Runtime, _ time.Duration) func() {
			pid := r.pods["uid-1"].shims[0].process.pid
			return func() {
				if err := unix.Kill(pid, unix.SIGKILL); err != nil {
					t.Error(err)
				}
			}
		},
		"sleep": freeze,
	} {
		for _, shared := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, shared %v", name, shared), func(t *testing.T) {
				t.Parallel()
				c := testConfig(t)
				r := openRuntime(t, c)
				createPod(t, r, leased(t, lease), func(c *PodConfig) { c.SharePIDNamespace = shared })
				ready := renewing(t, r)
				var ends []func()
				for _, name := range []string{"a", "b"} {
					start(t, r, guest(name, "daemon-and-sleep"))
					awaitLine(t, r, name, "ready")
					ends = append(ends, ending(t, r, name))
				}
				group := r.pods["uid-1"].group()
				wake := disturb(t, r, ready()+lease)
				if err := r.Close(); err != nil {
					t.Fatal(err)
				}
				wake()
				for _, ended := range ends {
					ended()
				}
				for deadline := time.Now().Add(30 * time.Second); ; time.Sleep(10 * time.Millisecond) {
					if pids, err := group.Procs(); err != nil || len(pids) == 0 {
						break
					} else if time.Now().After(deadline) {
						t.Fatalf("processes %v are left", pids)
					}
				}
				if p := openRuntime(t, c).Pods(t.Context()); len(p) != 1 || p[0].Alive {
					t.Errorf("the next agent finds %+v", p)
				}
			})
		}
	}
}

// freeze keeps every process of the pod from running until its lease is over, as a
// suspended machine does.
func freeze(t *testing.T, r *Runtime, over time.Duration) (thaw func()) {
	group := r.pods["uid-1"].group()
	dir := "/sys/fs/cgroup/freezer/" + r.cfg.CgroupRoot + "-frozen"
	state, frozen, thawed := dir+"/freezer.state", "FROZEN", "THAWED"
	if group.Unified != "" {
		state, frozen, thawed = group.Unified+"/cgroup.freeze", "1", "0"
	} else {
		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Skip("needs a freezer: ", err)
		}
		t.Cleanup(func() {
			var err error // a process that exits leaves cgroup.procs before it leaves the group
			eventually(func() bool { err = unix.Rmdir(dir); return err != unix.EBUSY })
			if err != nil {
				t.Error(err)
			}
		})
		pids, err := group.Procs()
		if err != nil {
			t.Fatal(err)
		}
		for _, pid := range pids {
			if err := os.WriteFile(dir+"/cgroup.procs", fmt.Append(nil, pid), 0); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := os.WriteFile(state, []byte(frozen), 0); err != nil {
		t.Fatal(err)
	}
	return func() {
		time.Sleep(over - now(t))
		if err := os.WriteFile(state, []byte(thawed), 0); err != nil {
			t.Error(err)
		}
	}
}

// TestLeaseKeepsTheMachinesTime: the kernel counts on a clock that nobody can set, and that
// goes on while the machine sleeps.
func TestLeaseKeepsTheMachinesTime(t *testing.T) {
	r := openRuntime(t, testConfig(t))
	createPod(t, r, leased(t, time.Hour))
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/timers", r.pods["uid-1"].shims[0].process.pid))
	if err != nil {
		t.Skip("needs a kernel that shows timers: ", err)
	}
	if want := fmt.Sprintf("ClockID: %d\n", unix.CLOCK_BOOTTIME); !strings.Contains(string(text), want) || !strings.Contains(string(text), "signal: 9/") {
		t.Errorf("the shim's timers are\n%s", text)
	}
}

// TestContainersOfALeasedPod are like those of any other: each is the first process of its
// own PID namespace, its exit code is known, and commands find their way in.
func TestContainersOfALeasedPod(t *testing.T) {
	r := openRuntime(t, testConfig(t))
	createPod(t, r, leased(t, time.Hour))
	if got := output(t, r, guest("id", "id")); !strings.Contains(got, "pid=1\n") {
		t.Errorf("it is %q", got)
	}
	for i := range 20 {
		c := guest("exit", "exit", "4")
		c.Attempt = i
		start(t, r, c)
		if s := waitExit(t, r, "exit"); s.ExitCode != 4 || s.Attempt != i {
			t.Fatalf("%+v", s)
		}
	}
	start(t, r, guest("a", "sleep"))
	if code, err := r.Exec(testContext(t), "uid-1", "a", ExecConfig{Args: []string{"/guest", "exit", "5"}}); code != 5 || err != nil {
		t.Errorf("exec: %d %v", code, err)
	}
	bad := guest("bad")
	bad.Args = []string{"/broken"}
	if err := r.StartContainer(testContext(t), "uid-1", bad); err == nil || !strings.Contains(err.Error(), "interpreter") {
		t.Errorf("a program that cannot be executed: %v", err)
	}
}

// TestNoPodAfterItsLease: what is over begins nothing.
func TestNoPodAfterItsLease(t *testing.T) {
	r := openRuntime(t, testConfig(t))
	c := PodConfig{UID: "uid-1", Namespace: "default", Name: "web", Lease: time.Second, LeaseFrom: now(t) - time.Second}
	if err := r.CreatePod(testContext(t), c); !errors.Is(err, errLeaseExpired) {
		t.Errorf("a pod whose lease has expired: %v", err)
	}
}
