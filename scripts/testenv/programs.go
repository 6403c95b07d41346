package testenv

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
)

// A test finds only the programs that it has declared, because this package replaces PATH before
// any test starts. That also covers the test's scripts and the product under test. A missing
// declaration therefore fails on the author's machine, instead of on one that lacks the program.

// These environment variables reach test binaries that a test starts.
const (
	// machinePath keeps the original PATH.
	machinePath = "TESTENV_MACHINE_PATH"
	// linkRoot names the parent of the directories in PATH. It is empty if PATH is not restricted.
	linkRoot = "TESTENV_LINK_ROOT"
)

// basicPrograms need no declaration: they are the build's tools, and parts of every Linux system.
var basicPrograms = strings.Fields(`
	go gofmt make sh bash awk cmp diff find grep gzip sed tar xargs
	[ base64 basename cat chgrp chmod chown chroot comm cp cut date dd df dirname du echo env expr false head id
	install ln ls md5sum mkdir mkfifo mknod mktemp mv nice nohup nproc od paste printf pwd readlink realpath rm
	rmdir seq sha256sum sleep sort stat stty sync tail tee test timeout touch tr true truncate uname uniq wc yes
	fallocate findmnt flock losetup mount mountpoint nsenter pivot_root renice setsid umount unshare`)

// helperPrograms are what a program itself looks for in PATH.
var helperPrograms = map[string][]string{"gcc": {"as", "ld"}}

// pathMu makes the changes of PATH by parallel tests atomic.
var pathMu sync.Mutex

func init() {
	if err := restrictPath(); err != nil {
		fmt.Fprintln(os.Stderr, "testenv: restrict PATH to the declared programs:", err)
		os.Exit(1)
	}
}

func restrictPath() error {
	// Without a test flag, the binary is a daemon or helper of a test, and has the PATH that it was given.
	if !slices.ContainsFunc(os.Args, func(arg string) bool { return strings.HasPrefix(arg, "-test.") }) {
		return nil
	}
	// A machine without Go is a guest that a test has assembled, so it has no undeclared programs.
	if !testing.Testing() || findProgram("go") == "" {
		return nil
	}
	if os.Getenv(linkRoot) != "" {
		return nil // the parent test's declarations stay
	}
	if err := os.Setenv(machinePath, os.Getenv("PATH")); err != nil {
		return err
	}
	cache, err := os.UserCacheDir()
	if err == nil && useBasicPrograms(filepath.Join(cache, "shepherd", "path")) == nil {
		return nil
	}
	// Some build users have no home that they can write.
	root, err := os.MkdirTemp("", "shepherd-path-")
	if err != nil {
		return err
	}
	return useBasicPrograms(root)
}

func useBasicPrograms(root string) error {
	if err := os.Setenv(linkRoot, root); err != nil {
		return err
	}
	dir, err := linkPrograms(basicPrograms)
	if err != nil {
		return err
	}
	return os.Setenv("PATH", dir)
}

// Program declares that the test runs a program, and returns its path. The program is in PATH until
// the test ends, so call this before starting a daemon that needs it. Parallel tests share one PATH.
//
// A program that scripts/setup has fetched wins over the machine's. Without either, the test is skipped.
func Program(t testing.TB, name string) string {
	t.Helper()
	path := findProgram(name)
	if path == "" {
		t.Skipf("needs the program %s: install it, or run `scripts/setup all`", name)
		return ""
	}
	if os.Getenv(linkRoot) == "" {
		return path
	}
	dir, err := linkPrograms(append([]string{name}, helperPrograms[name]...))
	if err != nil {
		t.Fatalf("put %s into PATH: %v", name, err)
	}
	entry := dir + string(filepath.ListSeparator)
	changePath(t, func(path string) string { return entry + path })
	t.Cleanup(func() {
		changePath(t, func(path string) string { return strings.Replace(path, entry, "", 1) })
	})
	return path
}

// Programs calls [Program] for each name.
func Programs(t testing.TB, names ...string) {
	t.Helper()
	for _, name := range names {
		Program(t, name)
	}
}

// changePath does not use t.Setenv, which parallel tests may not call.
func changePath(t testing.TB, change func(string) string) {
	pathMu.Lock()
	defer pathMu.Unlock()
	if err := os.Setenv("PATH", change(os.Getenv("PATH"))); err != nil {
		t.Error(err)
	}
}

// findProgram returns the path of a program, declared or not, or "".
func findProgram(name string) string {
	var dirs []string
	if cache, err := fetched("."); err == nil {
		dirs = []string{cache, filepath.Join(cache, "network", "run")}
	}
	dirs = append(dirs, filepath.SplitList(os.Getenv(machinePath))...)
	dirs = append(dirs, filepath.SplitList(os.Getenv("PATH"))...)
	dirs = append(dirs, "/usr/sbin", "/sbin") // su and some CI systems leave them out for root
	for _, dir := range dirs {
		if path, err := exec.LookPath(filepath.Join(dir, name)); err == nil && filepath.IsAbs(dir) {
			return path
		}
	}
	return ""
}

// linkPrograms returns a directory with links to those of the programs that exist. It is named after
// its content and stays in the cache, because a test binary has no hook to remove it at its exit.
func linkPrograms(names []string) (string, error) {
	var paths []string
	for _, name := range names {
		if path := findProgram(name); path != "" {
			paths = append(paths, path)
		}
	}
	sum := sha256.Sum256([]byte(strings.Join(paths, "\n")))
	dir := filepath.Join(os.Getenv(linkRoot), fmt.Sprintf("declared-%x", sum[:8]))
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	for _, path := range paths {
		err := os.Symlink(path, filepath.Join(dir, filepath.Base(path)))
		if err != nil && !errors.Is(err, fs.ErrExist) {
			return "", err
		}
	}
	return dir, nil
}
