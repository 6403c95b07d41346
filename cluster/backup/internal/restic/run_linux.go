package restic

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"
)

// maxMemory ends a restic whose index is too large, or forged, before the server lacks memory.
const maxMemory = 2 << 30

// runLimited keeps a program from inheriting the priority of a server, and from outliving it.
func runLimited(cmd *exec.Cmd) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked: the thread ends with its low priority
		if unix.Gettid() == unix.Getpid() {
			// The main thread would not end. While it is held, another one does the work.
			done <- runLimited(cmd)
			runtime.UnlockOSThread()
			return
		}
		done <- runOnThread(cmd)
	}()
	return <-done
}

func runOnThread(cmd *exec.Cmd) error {
	if err := unix.Setpriority(unix.PRIO_PROCESS, unix.Gettid(), 19); err != nil {
		return fmt.Errorf("lower the priority: %w", err)
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return err
	}
	pid := cmd.Process.Pid
	unlimited := errors.Join(
		unix.Prlimit(pid, unix.RLIMIT_DATA, &unix.Rlimit{Cur: maxMemory, Max: maxMemory}, nil),
		os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", pid), []byte("1000"), 0),
	)
	if err := cmd.Wait(); err != nil {
		return errors.Join(err, unlimited)
	}
	return nil // it needed no limits
}

// cacheLimit leaves most of the free space to others.
func cacheLimit() int64 {
	var disk unix.Statfs_t
	if unix.Statfs(os.TempDir(), &disk) != nil {
		return 0
	}
	return min(maxCache, int64(disk.Bavail)*int64(disk.Bsize)/8)
}

// lockCache fails for a directory that is in use, or is another user's. The lock ends with the process.
func lockCache(path string) (unlock func(), err error) {
	dir, err := os.OpenFile(path, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return nil, err
	}
	var stat unix.Stat_t
	err = errors.Join(unix.Fstat(int(dir.Fd()), &stat), unix.Flock(int(dir.Fd()), unix.LOCK_EX|unix.LOCK_NB))
	if err == nil && int(stat.Uid) != os.Geteuid() {
		err = os.ErrPermission
	}
	if err != nil {
		return nil, errors.Join(err, dir.Close())
	}
	return func() { _ = dir.Close() }, nil // it is read-only
}
