package lifecycle

import (
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// siteCgroups makes a cgroup in the v2 hierarchy, and in each v1 hierarchy that pods need. Below it, all
// hosts of a site have one CPU share together, so they do not starve the clusters of other tests.
func siteCgroups(t *testing.T) (dirs []string) {
	name := "shepherd-lifecycle-" + rand.Text()[:8]
	for _, hierarchy := range []string{"", "unified", "cpu", "cpuacct", "memory", "pids"} {
		procs, err := filepath.EvalSymlinks(filepath.Join("/sys/fs/cgroup", hierarchy, "cgroup.procs"))
		if dir := filepath.Join(filepath.Dir(procs), name); err == nil && !slices.Contains(dirs, dir) {
			must(t, os.Mkdir(dir, 0o755))
			t.Cleanup(func() { await(t, func() error { return removeCgroup(dir) }) })
			dirs = append(dirs, dir)
		}
	}
	if len(dirs) == 0 || !exists(dirs[0]+"/cgroup.controllers") {
		t.Skip("the test machines' systemd needs a cgroup2 mount, which may be without controllers")
	}
	controllers, err := os.ReadFile(dirs[0] + "/cgroup.controllers")
	must(t, err)
	for controller := range strings.FieldsSeq(string(controllers)) {
		must(t, os.WriteFile(dirs[0]+"/cgroup.subtree_control", []byte("+"+controller), 0))
	}
	return dirs
}

// hostCgroups makes a cgroup below each of a site's.
func hostCgroups(t *testing.T, parents []string) (dirs []string) {
	name := "host-" + rand.Text()[:8]
	for _, parent := range parents {
		dir := filepath.Join(parent, name)
		must(t, os.Mkdir(dir, 0o755))
		dirs = append(dirs, dir)
	}
	return dirs
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

func removeCgroup(dir string) error {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if e.IsDir() {
			err = errors.Join(err, removeCgroup(filepath.Join(dir, e.Name())))
		}
	}
	return errors.Join(err, os.Remove(dir))
}
