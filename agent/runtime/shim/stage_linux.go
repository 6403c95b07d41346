package shim

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// The stages that the shim's binary runs as, told by its first argument. A stage
// prepares the way of one process into a container and then forks it.
const (
	stageInit  = "shepherd-init"  // builds a container, for its first process
	stageExec  = "shepherd-exec"  // enters a running one
	stagePause = "shepherd-pause" // makes the PID namespace that a pod's containers share
)

const (
	syncFD   = 3          // a stage's end of the socket to the shim
	targetFD = syncFD + 1 // pidfd of the process whose namespaces to enter
)

// stageMain runs a stage. It must be on the process's main thread, locked.
func stageMain(run func(conn line) error) int {
	conn := line(syncFD)
	unix.CloseOnExec(syncFD)
	// A container's processes must not look into this one.
	err := step("set non-dumpable", unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0))
	if err == nil {
		err = run(conn)
	}
	if err == nil {
		return 0
	}
	// This thread may have given up its descriptors.
	_ = newThread().do(func() error { conn.fail(err); return nil })
	return 1
}

// fail tells the shim what went wrong; nobody else would hear it. A shim that has
// hung up does not ask any more.
func (l line) fail(err error) {
	var se *StepError
	if !errors.As(err, &se) {
		se = &StepError{Step: "start", Message: err.Error()}
	}
	_ = WriteJSON(l, TypeFailed, 0, se)
}

func expect(conn io.Reader, t Type) (Frame, error) {
	f, err := ReadFrame(conn)
	if err != nil {
		return f, err
	}
	if f.Type != t {
		return f, fmt.Errorf("frame type %d, want %d", f.Type, t)
	}
	return f, nil
}

// order reads what a stage is to do.
func order(conn line, spec any) error {
	f, err := expect(conn, TypeInit)
	if err == nil {
		err = f.Decode(spec)
	}
	return step("read specification", err)
}

func runInit(conn line) error {
	var spec ContainerSpec
	if err := order(conn, &spec); err != nil {
		return err
	}
	return build(conn, &spec, targetFD)
}

// build makes a container and brings its first process into it. One that is alone
// in its PID namespace does by itself what only a process of its own cgroup and
// namespaces can do; for the others this process has to be in that cgroup. within is a
// process in the PID namespace to enter, or to make the container's own in; -1: none.
func build(conn line, spec *ContainerSpec, within int) error {
	s, err := spec.newScript()
	if err != nil {
		return err
	}
	alone, here := spec.PIDMode == PIDPrivate, new(script)
	if alone {
		here = s
		if within >= 0 {
			if err := s.nest(); err != nil {
				return step("make PID namespace", err)
			}
		}
		if err := s.join(spec.Cgroup); err != nil {
			return step("join cgroup", err)
		}
	}
	if !spec.HostCgroupNS {
		here.add("make cgroup namespace", unix.SYS_UNSHARE, unix.CLONE_NEWCGROUP)
	}
	machine, err := openMachineProc()
	if err != nil {
		return step("set up root", err)
	}
	root, err := enterRoot(conn, spec, machine, here)
	if err != nil {
		return err
	}
	if !alone {
		if err := here.perform(); err != nil {
			return err
		}
	}
	prog, err := prepare(conn, &spec.Process, containerFiles{root, machine})
	if err != nil {
		return err
	}
	prog.container = spec
	if spec.TTY && !spec.covers("/dev/console") {
		if err := mountConsole(prog.terminal); err != nil {
			return step("mount /dev/console", err)
		}
	}
	if spec.ReadOnlyRoot {
		if err := unix.MountSetattr(-1, "/", 0, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY}); err != nil {
			return step("make root read-only", err)
		}
	}
	switch {
	case spec.PIDMode == PIDHost:
	case within >= 0:
		err = s.enterPIDNamespace(within, !alone && spec.relayed())
	default:
		err = unix.Unshare(unix.CLONE_NEWPID)
	}
	if err != nil {
		return step("enter PID namespace", err)
	}
	return prog.deliver(conn, s, alone)
}

func runExec(conn line) error {
	var spec ExecSpec
	if err := order(conn, &spec); err != nil {
		return err
	}
	machine, err := openMachineProc()
	if err != nil {
		return step("set oom_score_adj", err)
	}
	here := new(script)
	here.setOOMScore(machine, spec.OOMScoreAdj)
	if err := here.perform(); err != nil {
		return err
	}
	s, err := spec.newScript()
	if err != nil {
		return err
	}
	// Threads share root and working directory; this one must not, to move. The
	// others stay with the machine's: what is forked here has only this one's.
	if err := unix.Unshare(unix.CLONE_FS); err != nil {
		return step("unshare file system state", err)
	}
	if err := unix.Setns(targetFD, unix.CLONE_NEWNS|unix.CLONE_NEWCGROUP); err != nil {
		return step("enter the container", err)
	}
	if err := s.enterPIDNamespace(targetFD, spec.relayed()); err != nil {
		return err
	}
	// The pod's root may have rearranged its mounts: write only where it could itself.
	if err := spec.createAsPodRoot(1 << unix.CAP_DAC_OVERRIDE); err != nil {
		return err
	}
	fd, err := unix.Open("/", unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return step("open root", err)
	}
	prog, err := prepare(conn, &spec.Process, containerFiles{rootDir(fd), machine})
	if err != nil {
		return err
	}
	prog.reaped = spec.Reap
	return prog.deliver(conn, s, false)
}

// deliver completes the script of the program's process and forks it.
//
// Only one that is alone in its PID namespace may start with all privileges and
// descriptors and give them up by itself. Others may be traced from their first
// moment on, and start with no more than the container has.
func (g *program) deliver(conn line, s *script, alone bool) error {
	s.user = g.id.encode()
	switch {
	case alone:
		g.restrict(s)
	case g.spec.relayed():
		if err := g.relay(s); err != nil {
			return err
		}
	default:
		if err := s.strip(); err != nil {
			return err
		}
		here := new(script)
		g.restrict(here)
		if err := here.perform(); err != nil {
			return err
		}
	}
	g.execute(s)
	return s.deliver(conn)
}

// deliver forks a process that performs the script, and tells the shim
// once that has closed its end of the pipe, without having said what failed.
func (s *script) deliver(conn line) error {
	pid, errno := s.forkExec()
	if errno != 0 {
		return step("fork", errno)
	}
	if err := unix.Close(s.pipe[1]); err != nil {
		return step("close pipe", err)
	}
	// The container may hold this pipe, and write what it likes.
	var report [8]byte
	if s.others.do(func() error { _, err := io.ReadFull(line(s.pipe[0]), report[:]); return err }) == nil {
		return s.failure(report)
	}
	pid, err := s.number(pid)
	if err != nil {
		return step("find its PID", err)
	}
	return s.others.do(func() error {
		started := Frame{Type: TypeBorn, Payload: append(binary.BigEndian.AppendUint32(nil, uint32(pid)), s.user...)}
		if err := WriteFrame(conn, started); err != nil {
			return errors.Join(step("report", err), unix.Kill(pid, unix.SIGKILL)) // nobody else knows it
		}
		return nil
	})
}

// line is a descriptor that a stage reads and writes, blocking. Unlike os.File it
// needs no other thread and no descriptor besides its own.
type line int

// Read implements io.Reader.
func (l line) Read(p []byte) (int, error) {
	for {
		n, err := unix.Read(int(l), p)
		switch {
		case err == unix.EINTR:
		case err != nil:
			return 0, os.NewSyscallError("read", err)
		case n == 0 && len(p) > 0:
			return 0, io.EOF
		default:
			return n, nil
		}
	}
}

// Write implements io.Writer.
func (l line) Write(p []byte) (written int, err error) {
	for written < len(p) {
		n, err := unix.Write(int(l), p[written:])
		if err != nil && err != unix.EINTR {
			return written, os.NewSyscallError("write", err)
		}
		written += max(n, 0)
	}
	return written, nil
}

// sendFD sends an empty frame that carries a descriptor.
func (l line) sendFD(t Type, fd int) error {
	var frame frameBuffer
	if err := WriteFrame(&frame, Frame{Type: t}); err != nil {
		return err
	}
	for {
		if err := unix.Sendmsg(int(l), frame, unix.UnixRights(fd), nil, 0); err != unix.EINTR {
			return os.NewSyscallError("sendmsg", err)
		}
	}
}

type frameBuffer []byte

func (b *frameBuffer) Write(p []byte) (int, error) {
	*b = append(*b, p...)
	return len(p), nil
}
