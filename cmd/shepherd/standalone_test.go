package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// TestStandalone runs a whole cluster in one process, on a machine without a
// route to anywhere, and cleans up after it.
func TestStandalone(t *testing.T) {
	testenv.Root(t)
	dir := t.TempDir()
	args := []string{
		"--data-dir", filepath.Join(dir, "data"), "--run-dir", filepath.Join(dir, "run"), "--shim", buildProgram(t, "../shepherd-shim"),
		"--cgroup-root", "/shepherd-test-" + strconv.Itoa(os.Getpid()), "--name", "solo", "--node-name", "solo",
		"--pod-log-dir", filepath.Join(dir, "pod-logs"), "--kubelet-dir", filepath.Join(dir, "kubelet"),
	}
	isolated := func(cmd *exec.Cmd) {
		cmd.SysProcAttr.Unshareflags = syscall.CLONE_NEWNET | syscall.CLONE_NEWNS
		cmd.Env = append(cmd.Env, ownNetwork+"=1")
	}
	p := start(t, isolated, append([]string{"--mode", "standalone"}, args...)...)
	eventually(t, 20*time.Second, "standalone", func() error {
		for _, want := range []string{"agent started", "every controller has reconciled once"} {
			if !strings.Contains(p.out.String(), want) {
				return &unexpected{"no " + want}
			}
		}
		return nil
	})
	for _, name := range []string{"scheduler", "replication", "node"} {
		for _, want := range []string{"controller started: name=", "reconciled: name="} {
			if !regexp.MustCompile(want + name + `\s`).MatchString(p.out.String()) {
				t.Errorf("the log lacks %q", want+name)
			}
		}
	}
	// Some machines withhold the right to it even from root.
	var mine unix.CapUserData
	if err := unix.Capget(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_1}, &mine); err != nil {
		t.Fatal(err)
	}
	score, err := os.ReadFile("/proc/" + strconv.Itoa(p.PID()) + "/oom_score_adj")
	if may := mine.Effective&(1<<unix.CAP_SYS_RESOURCE) != 0; err != nil || may && string(score) != "-999\n" {
		t.Errorf("the kernel may end it before a container: %q %v", score, err)
	}
	busy := start(t, isolated, append([]string{"cleanup"}, args...)...)
	if code := busy.wait(20 * time.Second); code != 1 || !strings.Contains(busy.out.String(), "stop the agent first") {
		t.Errorf("cleanup beside an agent: exit %d: %s", code, busy.out)
	}
	compact := []string{"compact", "--data-dir", filepath.Join(dir, "data")}
	busy = start(t, isolated, compact...)
	if code := busy.wait(20 * time.Second); code != 1 || !strings.Contains(busy.out.String(), "stop the server first") {
		t.Errorf("compact beside a server: exit %d: %s", code, busy.out)
	}
	p.signal(syscall.SIGTERM)
	if code := p.wait(15 * time.Second); code != 0 {
		t.Errorf("SIGTERM: exit %d", code)
	}
	for _, want := range []string{"controllers stopped", "server stopped", "shepherd cleanup"} {
		if !strings.Contains(p.out.String(), want) {
			t.Errorf("the log lacks %q", want)
		}
	}
	smaller := start(t, isolated, compact...)
	if code := smaller.wait(20 * time.Second); code != 0 || !strings.Contains(smaller.out.String(), "bytes after") {
		t.Errorf("compact: exit %d: %s", code, smaller.out)
	}
	clean := start(t, isolated, append([]string{"cleanup"}, args...)...)
	if code := clean.wait(20 * time.Second); code != 0 {
		t.Errorf("cleanup: exit %d: %s", code, clean.out)
	}
}
