package executor

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

// setAside collects the files under a fixed name first, so that a second run completes the first.
func setAside(c *remote.Call, a remote.Aside) error {
	if a.Role == layout.Server && isOpen(filepath.Join(a.DataDir, "raft.db")) {
		return fmt.Errorf("a server that systemd did not start uses %s: stop it first", a.DataDir)
	}
	base := filepath.Join(a.DataDir, "set-aside", string(a.Role))
	partial := base + ".partial"
	for _, name := range a.Names {
		if err := moveInto(partial, filepath.Join(a.DataDir, name)); err != nil {
			return err
		}
	}
	if !exists(partial) {
		return nil
	}
	configDir := filepath.Dir(a.Role.Config())
	copies := glob(filepath.Join(configDir, string(a.Role)+".*"))
	if a.Role == layout.Server {
		copies = append(copies, filepath.Join(a.DataDir, backup.PassphraseFile))
	}
	for _, path := range copies {
		if !exists(path) {
			continue
		}
		if err := copyFile(path, filepath.Join(partial, filepath.Base(path))); err != nil {
			return err
		}
	}
	aside := fmt.Sprintf("%s-%s-%.3s", base, timestamp(), rand.Text())
	if err := os.Rename(partial, aside); err != nil {
		return err
	}
	obsolete := []string{rollbackFile(a.Role)}
	if !a.KeepConfig {
		obsolete = append(glob(a.Role.Config()+".*"), a.Role.Config(), filepath.Join(configDir, string(a.Role)+".token"))
	}
	for _, path := range obsolete {
		if err := unlessMissing(os.Remove(path)); err != nil {
			return err
		}
	}
	if err := syncFilesystem(a.DataDir); err != nil {
		return err
	}
	say(c, "the old %s's data is now in %s", a.Role, aside)
	return nil
}

// glob takes a pattern that is known to be valid.
func glob(pattern string) []string {
	paths, _ := filepath.Glob(pattern)
	return paths
}

func timestamp() string { return time.Now().UTC().Format("20060102-150405") }

// isOpen reports whether a process has the file open. It reads only links, because another file may be on a dead disk.
func isOpen(path string) bool {
	path, err := filepath.EvalSymlinks(path)
	if err != nil {
		return false
	}
	for _, descriptor := range glob("/proc/[0-9]*/fd/*") {
		if target, err := os.Readlink(descriptor); err == nil && target == path {
			return true
		}
	}
	return false
}

// moveInto moves a file that may be missing. One of the same name in dir gets a number.
func moveInto(dir, path string) error {
	if !exists(path) {
		return nil
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	target := filepath.Join(dir, filepath.Base(path))
	spare := target
	for n := 1; ; n++ {
		if _, err := os.Lstat(spare); isMissing(err) {
			break
		} else if err != nil {
			return err
		}
		spare = fmt.Sprintf("%s.~%d~", target, n)
	}
	if spare != target {
		if err := os.Rename(target, spare); err != nil {
			return err
		}
	}
	return os.Rename(path, target)
}

func syncFilesystem(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(os.NewSyscallError("sync "+dir, unix.Syncfs(int(d.Fd()))), d.Close())
}
