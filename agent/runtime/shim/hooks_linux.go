package shim

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// lateHooksTimeout limits the poststart hooks of a container together, and its poststop hooks.
	lateHooksTimeout = killTimeout / 2
	// hookOutputLimit is how many of a hook's last bytes of output are in its error.
	hookOutputLimit = 1024
)

// hookState is what a hook reads on its input, as in the OCI runtime specification.
type hookState struct {
	Version     string            `json:"ociVersion"`
	ID          string            `json:"id"`
	Status      string            `json:"status"`
	PID         int               `json:"pid,omitempty"`
	Bundle      string            `json:"bundle"`
	Annotations map[string]string `json:"annotations,omitempty"`
}

// hookRunner runs the hooks of one attempt. It is for one goroutine at a time.
type hookRunner struct {
	Hooks
	children *children
	bundle   string
	oomScore int        // the container's
	host     []*os.File // the agent's namespaces: the shim itself is in the pod's
	begun    bool       // poststop hooks are due
}

// newHookRunner returns a runner that does nothing for a container without hooks.
func newHookRunner(spec *ContainerSpec, c *children) (*hookRunner, error) {
	r := &hookRunner{children: c, bundle: spec.StateDir, oomScore: max(spec.OOMScoreAdj, 0)}
	if spec.Hooks == nil {
		return r, nil
	}
	r.Hooks = *spec.Hooks
	for _, path := range r.HostNamespaces {
		f, err := os.Open(path)
		if err != nil {
			return r, step("open the host's namespaces for hooks", err)
		}
		r.host = append(r.host, f)
	}
	return r, nil
}

// beforeStart runs the hooks that precede the pivot. thread is the one that builds the container.
func (r *hookRunner) beforeStart(thread int, deadline time.Time) error {
	r.begun = true
	if err := r.runAll("createRuntime", r.CreateRuntime, r.host, "creating", thread, deadline); err != nil {
		return err
	}
	mounts, err := os.Open(fmt.Sprintf("/proc/%d/ns/mnt", thread))
	if err != nil {
		return step("createContainer hooks", err)
	}
	defer mounts.Close()
	return r.runAll("createContainer", r.CreateContainer, []*os.File{mounts}, "creating", thread, deadline)
}

func (r *hookRunner) afterStart(pid int) error {
	r.begun = true
	return r.runAll("poststart", r.Poststart, r.host, "running", pid, time.Now().Add(lateHooksTimeout))
}

// finish runs the poststop hooks, even if one fails, and closes the runner.
func (r *hookRunner) finish() (err error) {
	deadline := time.Now().Add(lateHooksTimeout)
	if r.begun {
		for hook := range slices.Chunk(r.Poststop, 1) {
			err = errors.Join(err, r.runAll("poststop", hook, r.host, "stopped", 0, deadline))
		}
	}
	for _, f := range r.host {
		err = errors.Join(err, f.Close())
	}
	return err
}

// runAll runs hooks in order, until one fails.
func (r *hookRunner) runAll(kind string, hooks []Hook, namespaces []*os.File, status string, pid int, deadline time.Time) error {
	for _, h := range hooks {
		state := hookState{Version: OCIVersion, ID: r.ID, Status: status, PID: pid, Bundle: r.bundle, Annotations: r.Annotations}
		if err := r.run(h, namespaces, state, deadline); err != nil {
			return step(kind+" hook "+h.Path, err)
		}
	}
	return nil
}

func (r *hookRunner) run(h Hook, namespaces []*os.File, state hookState, deadline time.Time) error {
	timeout := time.Until(deadline)
	if h.Timeout > 0 {
		timeout = min(timeout, h.Timeout)
	}
	text, err := json.Marshal(state)
	if err != nil {
		return err
	}
	in, err := memoryFile(text)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := memoryFile(nil)
	if err != nil {
		return err
	}
	defer out.Close()
	process, err := r.start(h, namespaces, []uintptr{in.Fd(), out.Fd(), out.Fd()})
	if err != nil {
		return err
	}
	// A hook works on the image's files, so it must not keep the shim's protection. It may have ended already.
	_ = os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", process.pid), fmt.Append(nil, r.oomScore), 0)
	select {
	case ws := <-process.done:
		if ws.Signaled() {
			return fmt.Errorf("killed by signal %d%s", int(ws.Signal()), lastOutput(out))
		}
		if ws.ExitStatus() != 0 {
			return fmt.Errorf("exit code %d%s", ws.ExitStatus(), lastOutput(out))
		}
		return nil
	case <-time.After(timeout):
		_, err := r.children.killGroup(process.pid)
		return errors.Join(fmt.Errorf("timed out after %v%s", timeout.Round(time.Second), lastOutput(out)), err)
	}
}

// start forks a hook from a thread that has entered the namespaces.
func (r *hookRunner) start(h Hook, namespaces []*os.File, streams []uintptr) (process *child, err error) {
	if len(h.Args) == 0 {
		h.Args = []string{h.Path}
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // for good: the thread ends with this function
		err = os.NewSyscallError("unshare", unix.Unshare(unix.CLONE_FS))
		for _, ns := range namespaces {
			err = errors.Join(err, os.NewSyscallError("setns", unix.Setns(int(ns.Fd()), 0)))
		}
		if err == nil {
			process, err = r.children.fork(h.Path, h.Args, &syscall.ProcAttr{Dir: r.bundle, Env: h.Env, Files: streams, Sys: &syscall.SysProcAttr{Setsid: true}})
		}
	}()
	<-done
	return process, err
}

// memoryFile returns a file without a name. Unlike a pipe, it blocks nobody.
func memoryFile(content []byte) (*os.File, error) {
	fd, err := unix.MemfdCreate("hook", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, os.NewSyscallError("memfd_create", err)
	}
	f := os.NewFile(uintptr(fd), "hook")
	if _, err := f.WriteAt(content, 0); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// lastOutput returns the end of a hook's output after a colon, or nothing.
func lastOutput(f *os.File) string {
	st, err := f.Stat()
	if err != nil || st.Size() == 0 {
		return ""
	}
	text, err := io.ReadAll(io.NewSectionReader(f, max(0, st.Size()-hookOutputLimit), hookOutputLimit))
	if err != nil {
		return ": " + err.Error()
	}
	return ": " + strings.TrimSpace(string(text))
}
