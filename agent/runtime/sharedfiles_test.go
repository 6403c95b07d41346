package runtime

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// TestContainersCannotFillTheRunDirectory: files of the machine that containers
// can write to take no place that other pods need.
func TestContainersCannotFillTheRunDirectory(t *testing.T) {
	r := newRuntime(t)
	c := guest("full", "fill", "/etc/hosts", "/etc/hostname", "/etc/resolv.conf", "/dev/termination-log")
	c.TerminationLog = "/dev/termination-log"
	got := output(t, r, c)
	if strings.Count(got, "no space left on device") != 4 {
		t.Errorf("a container wrote as much as it liked:\n%s", got)
	}
	if got, err := r.LastWords("uid-1", "full", 0); err != nil || len(got) > maxLastWords {
		t.Errorf("%d bytes of last words, %v", len(got), err)
	}
	// The pod itself is not harmed: its next container starts and can be heard.
	next := guest("next", "write", "/dev/termination-log", "")
	next.TerminationLog = c.TerminationLog
	start(t, r, next)
	if s := waitExit(t, r, "next"); s.ExitCode != 0 {
		t.Errorf("%+v", s)
	}
	if err := r.RemovePod(testContext(t), "uid-1", 0); err != nil {
		t.Fatal(err)
	}
	if mounts, err := os.ReadFile("/proc/self/mountinfo"); err != nil || strings.Contains(string(mounts), r.cfg.RunDir) {
		t.Errorf("mounts are left, %v:\n%s", err, mounts)
	}
}

func TestLastWords(t *testing.T) {
	r := newRuntime(t)
	for attempt, words := range []string{"first", "second", "third"} {
		c := guest("a", "write", "/last", words)
		c.Attempt, c.TerminationLog, c.User = attempt, "/last", "web"
		start(t, r, c)
		waitExit(t, r, "a")
		if got, err := r.LastWords("uid-1", "a", attempt); err != nil || got != words {
			t.Errorf("attempt %d: %q, %v", attempt, got, err)
		}
	}
	if _, err := r.LastWords("uid-1", "a", 0); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the words of an attempt that nobody can ask about are kept: %v", err)
	}
	// Whatever is in the place of the file, reading it ends.
	dir := t.TempDir()
	fifo, link := filepath.Join(dir, "fifo"), filepath.Join(dir, "link")
	if err := errors.Join(unix.Mkfifo(fifo, 0o666), os.Symlink("/etc/passwd", link)); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{fifo: "not a regular file", link: unix.ELOOP.Error(), dir: "not a regular file"} {
		if got, err := ReadLastWords(path); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %q, %v, want %q", path, got, err, want)
		}
	}
}

// TestPodsOfAnEarlierVersion have no file system for their files yet.
func TestPodsOfAnEarlierVersion(t *testing.T) {
	c := testConfig(t)
	r := openRuntime(t, c)
	createPod(t, r)
	files := filepath.Join(r.podDir("uid-1"), filesDir)
	if err := errors.Join(unix.Unmount(files, 0), os.Remove(files), r.Close()); err != nil {
		t.Fatal(err)
	}
	r = openRuntime(t, c)
	if got := output(t, r, guest("a", "cat", "/etc/hostname")); got != "web-host\n" {
		t.Errorf("after the upgrade: %q", got)
	}
}

// TestPodsGoWhateverTheyLeave: a layer that cannot be removed holds up nobody.
func TestPodsGoWhateverTheyLeave(t *testing.T) {
	r := newRuntime(t)
	start(t, r, guest("a", "sleep"))
	if err := unix.Mount("tmpfs", filepath.Join(r.attemptLayer("uid-1", "a", 0), "work"), "tmpfs", 0, ""); err != nil {
		t.Fatal(err)
	}
	removed := r.RemovePod(testContext(t), "uid-1", 0)
	left, err := filepath.Glob(filepath.Join(r.layersDir(), "*", "a", "0", "work"))
	if err != nil || len(left) != 1 {
		t.Fatalf("the mount is at %v, %v", left, err)
	}
	if err := errors.Join(removed, unix.Unmount(left[0], unix.MNT_DETACH)); err != nil {
		t.Fatal(err)
	}
	if pods := r.Pods(t.Context()); len(pods) != 0 {
		t.Errorf("listed: %+v", pods)
	}
	if err := r.Sweep(t.Context()); err != nil {
		t.Fatal(err)
	}
	if left, err := os.ReadDir(r.layersDir()); err != nil || len(left) != 0 {
		t.Errorf("left: %v, %v", left, err)
	}
}

func TestDiskUsage(t *testing.T) {
	r := newRuntime(t)
	for _, c := range []ContainerConfig{guest("named", "sleep"), guest("hidden", "hide"), guest("none", "sleep")} {
		start(t, r, c)
		awaitLine(t, r, c.Name, "ready")
	}
	if err := os.WriteFile(filepath.Join(r.attemptLayer("uid-1", "named", 0), "upper", "big"), make([]byte, 1<<20), 0o600); err != nil {
		t.Fatal(err)
	}
	used, err := r.DiskUsage(t.Context(), "uid-1")
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]int64{"named": 1, "hidden": 1, "none": 0} {
		if got := used[name]; got.Bytes>>20 != want || got.Files == 0 {
			t.Errorf("%s: %+v, want %d MB", name, got, want)
		}
	}
}

// TestVariablesCannotFillTheRunDirectory: what a pod's containers are given is kept
// there, and a pod can have many of them.
func TestVariablesCannotFillTheRunDirectory(t *testing.T) {
	r := newRuntime(t)
	c := guest("a", "exit", "0")
	for i := range 18 {
		c.Env = append(c.Env, fmt.Sprintf("V%d=%s", i, strings.Repeat("x", 100<<10)))
	}
	for range 3 { // its own earlier attempts do not count
		start(t, r, c)
		waitExit(t, r, "a")
		c.Attempt++
	}
	c.Name = "b"
	start(t, r, c)
	c.Name = "c"
	if err := r.StartContainer(testContext(t), "uid-1", c); !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), "more than 4 MiB") {
		t.Error(err)
	}
}
