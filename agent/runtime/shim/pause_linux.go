package shim

import (
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// PauseRef names the first process of a pod's shared PID namespace to a shim that
// did not make it.
type PauseRef struct {
	PID    int    `json:"pid"`
	ProcFS string `json:"procFS,omitempty"` // where the namespace's procfs is mounted; "": nowhere yet
}

// pauseSpec is what a stagePause gets to know.
type pauseSpec struct {
	ProcFS  string `json:"procFS"` // where to mount the namespace's procfs
	Join    bool   `json:"join"`   // the namespace of the target; false: a new one
	Seccomp []byte `json:"seccomp"`
}

// sharePID makes the PID namespace that the pod's containers share, or joins the
// one that an earlier shim made. In a pod with a lease each container may have its own, and
// that is made within this one: whatever the pod runs ends with this namespace.
func (p *pod) sharePID() error {
	p.procFS = filepath.Join(p.spec.Dir, ProcName)
	given := p.spec.Pause
	if given != nil {
		var err error
		if p.pausePIDFD, err = unix.PidfdOpen(given.PID, 0); err != nil {
			return fmt.Errorf("process %d: %w", given.PID, err)
		}
		if given.ProcFS != "" {
			p.procFS = given.ProcFS
			return nil
		}
	}
	if err := os.MkdirAll(p.procFS, 0o700); err != nil {
		return err
	}
	null, err := unix.Open("/dev/null", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(null)
	n := uintptr(null)
	e := &entry{
		children: p.children, stage: stagePause, streams: [3]uintptr{n, n, n}, target: p.pausePIDFD,
		group: p.spec.Cgroup, timeout: killTimeout,
	}
	if err := e.enter(pauseSpec{ProcFS: p.procFS, Join: given != nil, Seccomp: p.spec.Seccomp}); err != nil {
		e.abort()
		return err
	}
	if given == nil {
		p.pausePIDFD, err = unix.PidfdOpen(e.guest.pid, 0)
	}
	return err
}

// runPause makes the first process of a new PID namespace. It reaps whatever loses
// its parent there, and lives until it is killed. The containers see it: it has no
// descriptor, no privilege, and an empty root.
func runPause(conn line) error {
	var spec pauseSpec
	if err := order(conn, &spec); err != nil {
		return err
	}
	s, err := newScript()
	if err != nil {
		return err
	}
	if err := s.shareProc(spec.ProcFS); err != nil {
		return step("mount procfs", err)
	}
	if spec.Join {
		// The first process of that namespace is there; only its procfs is missing.
		if err := unix.Setns(targetFD, unix.CLONE_NEWPID); err != nil {
			return step("enter PID namespace", err)
		}
		s.add("exit", unix.SYS_EXIT_GROUP, 0)
		return s.deliver(conn)
	}
	if err := unix.Unshare(unix.CLONE_NEWPID); err != nil {
		return step("make PID namespace", err)
	}
	if err := s.emptyRoot(spec.ProcFS); err != nil {
		return step("make empty root", err)
	}
	g := &program{spec: &Process{NoNewPrivileges: true, Seccomp: spec.Seccomp}, id: identity{uid: nobody, gid: nobody}}
	g.restrict(s)
	// Its parent is the shim's main thread, which ends with the shim.
	s.add("set the parent death signal", unix.SYS_PRCTL, unix.PR_SET_PDEATHSIG, uintptr(unix.SIGKILL))
	s.idle()
	return s.deliver(conn)
}

const nobody = 65534

// fdCWD is AT_FDCWD as an argument: its sign is extended.
const fdCWD = ^uintptr(99)

// idle adds the calls of a process that does nothing but to reap.
func (s *script) idle() {
	s.resetSignals()
	const ignore = 1
	s.add("reap", unix.SYS_RT_SIGACTION, uintptr(unix.SIGCHLD), point(s, &sigaction{handler: ignore}), 0, 8)
	s.add("close descriptors", unix.SYS_CLOSE_RANGE, 0, uintptr(^uint32(0)))
	s.add("wait", unix.SYS_PPOLL) // for ever
}

// shareProc adds the calls that mount the new namespace's procfs at dir, for the
// containers to take it from there.
func (s *script) shareProc(dir string) error {
	target, err := unix.Open(dir, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("open %s: %w", dir, err)
	}
	const what = "mount procfs"
	s.newFS(what, "proc", hidden)
	s.attachKept(what, target)
	return nil
}

// emptyRoot adds the calls that leave a process alone in a mount namespace with an
// empty file system, which is first mounted over dir there.
func (s *script) emptyRoot(dir string) error {
	void, err := newFS("tmpfs", hidden|unix.MOUNT_ATTR_RDONLY, option{"size", "4k"}, option{"mode", "755"})
	if err != nil {
		return err
	}
	const what = "make empty root"
	empty, root, here, at := s.text(""), s.text("/"), s.text("."), s.text(dir)
	s.add(what, unix.SYS_UNSHARE, unix.CLONE_NEWNS|unix.CLONE_NEWCGROUP)
	s.add(what, unix.SYS_MOUNT, 0, root, 0, unix.MS_REC|unix.MS_PRIVATE, 0)
	s.add(what, unix.SYS_MOVE_MOUNT, uintptr(void), empty, fdCWD, at, unix.MOVE_MOUNT_F_EMPTY_PATH)
	s.add(what, unix.SYS_CHDIR, at)
	s.add(what, unix.SYS_PIVOT_ROOT, here, here)
	s.add(what, unix.SYS_UMOUNT2, here, unix.MNT_DETACH)
	s.add(what, unix.SYS_CHDIR, root)
	return nil
}
